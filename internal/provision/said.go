package provision

import (
	"crypto/sha256"
	"log/slog"
	"time"

	"pace-node/internal/queue"
	"pace-node/internal/wire"
)

// failureSaid is what the log was told last of a machine that failed.
type failureSaid struct {
	what [sha256.Size]byte // stage and error: a helper's stderr is too much to keep of thousands
	at   time.Time
}

// sayFailure says that a run failed. The same of the same machine is said once in FailureSaid: the first waits of the backoff
// are shorter, and the queue has the attempts. A look at debug shows each.
func (p *Provisioner) sayFailure(now time.Time, r *run, res queue.Result) {
	id, level := r.job.ID, slog.LevelWarn
	what := sha256.Sum256([]byte(string(res.Stage) + "\x00" + res.Error + r.helperOutput))
	if last, ok := p.said[id]; ok && last.what == what && now.Sub(last.at) < FailureSaid {
		level = slog.LevelDebug
	} else {
		p.said[id] = failureSaid{what, now}
	}
	next := "To see the next attempt, run: pacectl show " + p.name(id)
	p.log.Log(p.ctx, level, "Cannot configure "+p.name(id)+": "+res.Error+r.helperOutput+". "+next,
		"event", "provision-failed", "id", id, "stage", string(res.Stage),
		"error", res.Error+r.helperOutput, "attempt", r.job.Attempt)
}

// name is what messages call a machine.
func (p *Provisioner) name(id string) string {
	if p.deps.Name == nil {
		return wire.Printable(id)
	}
	return p.deps.Name(id)
}
