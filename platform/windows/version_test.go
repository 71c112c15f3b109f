package windows

import "testing"

func TestOrderOfVersions(t *testing.T) {
	ascending := []string{"9abcdef", "0.9.0", "0.10.0-beta2", "0.10.0-rc1", "0.10.0", "0.10.0-5-gabcd", "1.0.0"}
	for i, a := range ascending {
		for j, b := range ascending {
			if got := isNewer(a, b); got != (i > j) {
				t.Errorf("%s is newer than %s: %v", a, b, got)
			}
		}
	}
}
