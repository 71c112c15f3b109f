package fleet

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
)

func TestRestoreChecksLengthsBeforeDecoding(t *testing.T) {
	million := "[" + strings.Repeat("{}, ", 1e6) + "{}]"
	for _, shape := range []string{
		`{"members":%s}`, `{"MEMBERS":%s}`, `{"cluster":"\"","m\u0065mbers":%s}`, `{"revoked":%s}`, `{"audit":%s}`,
		`{"settings":%s}`, `{"invites":%s}`, `{"members":[{"provision":{"outcomes":%s}}]}`,
	} {
		snapshot := fillHead(fmt.Appendf(make([]byte, snapshotHead), shape, million), 1)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Restore(snapshot)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, ErrSnapshot) || used > 1<<20 {
			t.Errorf("%s: allocated %d bytes, error %v", shape, used, err)
		}
	}
}
