package checkout

import (
	"io"
	"os"
	"os/exec"
	"testing"
)

func TestARunningProgramIsReplacedAndDeletedLater(t *testing.T) {
	const asService = "RUN_AS_SERVICE"
	if os.Getenv(asService) != "" {
		os.Stdout.WriteString("started")
		_, _ = io.Copy(io.Discard, os.Stdin)
		return
	}
	s := newSite(t)
	self, err := os.Executable()
	s.must(err)
	program, err := os.ReadFile(self)
	s.must(err)

	for _, next := range []tree{{"shop.exe": "new"}, {"apply": "without the program"}} {
		s.swap(tree{"shop.exe": string(program)})
		service := exec.Command(s.path("shop.exe"), "-test.run="+t.Name())
		service.Env = append(os.Environ(), asService+"=1")
		stop, err := service.StdinPipe()
		s.must(err)
		started, err := service.StdoutPipe()
		s.must(err)
		s.must(service.Start())
		_, err = started.Read(make([]byte, 1))
		s.must(err)

		s.swap(next)
		s.holds(next)

		stop.Close()
		s.must(service.Wait())
		s.RemoveExcept(t.Context(), nil)
		if exists(s.inWork(busyDir)) {
			t.Error("the old program has stayed")
		}
	}
}
