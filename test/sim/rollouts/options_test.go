package rollouts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// pushWithOptions starts a push of v1 with a pace.yaml, and two more files.
func (s *site) pushWithOptions(options string, flags ...string) *command {
	args := s.pushArguments(v1)
	for name, content := range map[string]string{"pace.yaml": options, "disk.iso": "", "notes": ""} {
		if err := os.WriteFile(filepath.Join(args[1], name), []byte(content), 0o600); err != nil {
			s.Fatal(err)
		}
	}
	return s.pacectl(append(args, flags...)...)
}

func TestFlagsOverrideTheOptionsFile(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		const options = "soak: 1h\nmax_failures: 7\ncheck-timeout: 2m\nexclude: ['*.iso']\n"
		output := s.wantExit(s.pushWithOptions(options, "--soak=2s", "--exclude=notes"), 0)
		s.Contains(output, "ignored disk.iso and notes")

		newest := s.leader().View().Rollout().Newest()
		s.Equal(newest.Soak, 2*time.Second)
		s.Equal(newest.MaxFailures, 7)
	})
}

func TestInvalidOptionsFilePushesNothing(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		for options, cause := range map[string]string{
			"exlude: notes":                    "exlude",
			"key: " + s.key.File:               "--key",
			"yes: true":                        "--yes",
			"via: root@elsewhere":              "via",
			"state_dir: /tmp":                  "state_dir",
			"timeout: soon":                    "soon",
			"timeout: [1m, 2m]":                "timeout",
			"timeout:":                         "timeout",
			"max-failures: 0":                  "max-failures",
			"max-failures: 1\nmax_failures: 2": "line 2",
			"exclude: *.iso":                   "pace.yaml",
			"include: roles":                   "roles",
		} {
			_, message, _ := strings.Cut(s.wantExit(s.pushWithOptions(options), 2), "error:")
			s.Contains(message, cause)
		}
		s.Equal(s.leader().View().Rollout() == nil, true)
	})
}
