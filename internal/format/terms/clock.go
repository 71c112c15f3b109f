package terms

import (
	"time"
)

// MaxClockSkew is how far a workstation's clock may differ from the leader's. It also limits how far a serial, the
// signing time of a bundle or secret, may be ahead of the leader's clock.
const MaxClockSkew = time.Minute

// InFuture reports whether serial is more than MaxClockSkew ahead of now. Both are in Unix seconds.
func InFuture(serial, now int64) bool { return serial > now+int64(MaxClockSkew/time.Second) }

// FormatTime formats a time for a message that compares clocks.
func FormatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }
