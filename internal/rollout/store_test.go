package rollout

import (
	"os"
	"testing"
)

// A hacked leader can forge a state in which every machine needs another file.
func TestForgedStateCannotFillTheDisk(t *testing.T) {
	var needed []string
	s := newStore(t.TempDir(), func() []string { return needed })
	for i := range byte(20) {
		b := Identify([]byte{i})
		needed = append(needed, b.Digest)
		if err := s.writePart(b, 0, []byte{i}); err != nil {
			t.Fatal(err)
		}
	}
	if files, err := os.ReadDir(s.dir); err != nil || len(files) > 5 {
		t.Errorf("%d files are stored: %v", len(files), err)
	}
	for _, i := range []byte{0, 1, 2, 19} {
		if !s.has(Identify([]byte{i})) {
			t.Errorf("control: file %d was deleted", i)
		}
	}
}
