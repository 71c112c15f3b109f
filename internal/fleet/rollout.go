package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

const (
	// MaxFailures is how many failed turns stop a rollout.
	MaxFailures = 3
	// MaxReports is how many reports always fit into one command.
	MaxReports = 48
	// MaxSerialAhead is how far a serial may be ahead of the leader's clock, in seconds.
	MaxSerialAhead = 3600
	// maxBatches limits Rollout.Batches. Later batches run, but are not listed.
	maxBatches = 100
)

// Bundle identifies a signed bundle. The file itself stays out of the log.
type Bundle struct {
	Serial int64  `json:"serial"` // from the signed header; 0 means no bundle
	Digest string `json:"digest"` // SHA-256 of the whole file, in hex
	Size   int64  `json:"size"`   // of the whole file, in bytes
}

// Rollout is the progress of the newest bundle. Only voters hold it.
type Rollout struct {
	Newest     Bundle   `json:"newest"`
	Good       Bundle   `json:"good,omitzero"`         // the last bundle whose rollout finished
	Started    int64    `json:"started"`               // Unix seconds
	CanaryRule string   `json:"canary_rule,omitempty"` // a machine's id or LABEL=VALUE; empty allows any machine
	Proven     bool     `json:"proven,omitempty"`      // a machine has applied Newest
	Failed     []string `json:"failed,omitempty"`      // ids since the push or resume, up to MaxFailures
	Stopped    string   `json:"stopped,omitempty"`     // why failures stopped the rollout
	Batches    []Batch  `json:"batches,omitempty"`     // oldest first
}

// Done reports whether the rollout of the newest bundle has finished. Machines that were offline may still follow.
func (r *Rollout) Done() bool { return r.Good == r.Newest }

// Batch summarizes machines that got the newest bundle at the same time.
type Batch struct {
	Turn    uint64 `json:"turn"`
	Canary  bool   `json:"canary,omitempty"`
	First   string `json:"first"` // the first machine's id
	Size    int    `json:"size"`
	Applied int    `json:"applied,omitempty"`
	Started int64  `json:"started"`         // Unix seconds
	Ended   int64  `json:"ended,omitempty"` // Unix seconds of the latest result
}

// Deployment is where one machine stands with bundles. Only voters hold it. List a new field in codec.go too.
// A turn is the leader's permission for one machine to apply one bundle once.
type Deployment struct {
	Serial  int64  `json:"serial,omitempty"`  // of the last bundle that the machine applied successfully
	Tried   Bundle `json:"tried,omitzero"`    // the bundle of the latest turn
	Turn    uint64 `json:"turn,omitempty"`    // the revision that granted the running turn; 0 if none runs
	Error   string `json:"error,omitempty"`   // why the latest turn failed
	Lost    bool   `json:"lost,omitempty"`    // the latest turn failed because the machine stopped answering
	Again   bool   `json:"again,omitempty"`   // another turn was requested
	Upgrade string `json:"upgrade,omitempty"` // the version of pace-node that a helper asked for
	Held    bool   `json:"held,omitempty"`    // by an operator
	Unable  string `json:"unable,omitempty"`  // why the machine accepts no bundle, such as trusting no key
}

// Report is news about one machine: the end of a turn, or only Unable if Turn is 0.
type Report struct {
	ID     string `json:"id"`
	Turn   uint64 `json:"turn,omitempty"`
	Error  string `json:"error,omitempty"`
	Lost   bool   `json:"lost,omitempty"`
	Broken bool   `json:"broken,omitempty"` // the machine could not go back to an earlier bundle
	Unable string `json:"unable,omitempty"`
}

// Rollout returns the rollout, or nil if nothing was pushed. Read only.
func (v *View) Rollout() *Rollout { return v.data.Rollout }

// Push starts the rollout of b. name is for the audit log.
func Push(b Bundle, name, canaryRule, by string, at int64) Command {
	return Command{Kind: KindPush, Bundle: b, Name: name, Value: canaryRule, By: by, At: at}
}

// Grant gives each machine a turn to apply b.
func Grant(b Bundle, ids []string, at int64) Command {
	return Command{Kind: KindGrant, Bundle: b, IDs: ids, At: at}
}

// Reported records at most MaxReports reports. It shortens their texts.
func Reported(reports []Report, at int64) Command {
	c := Command{Kind: KindReport, At: at}
	for _, r := range reports {
		r.Error, r.Unable = fit(r.Error, MaxLastError), fit(r.Unable, MaxOutcomeError)
		c.Reports = append(c.Reports, r)
	}
	return c
}

// FinishRollout makes b the good bundle.
func FinishRollout(b Bundle) Command { return Command{Kind: KindFinish, Bundle: b} }

// ResumeRollout continues a rollout that failures stopped. If the canary failed, another machine becomes the canary.
func ResumeRollout() Command { return Command{Kind: KindResume} }

// Hold keeps a machine out of rollouts, or includes it again if held is false.
func Hold(id string, held bool, by string, at int64) Command {
	if held {
		return Command{Kind: KindHold, ID: id, By: by, At: at}
	}
	return Command{Kind: KindRelease, ID: id, By: by, At: at}
}

// Reapply requests another turn for a machine. upgrade is a version of pace-node, or empty.
func Reapply(id, upgrade string) Command { return Command{Kind: KindReapply, ID: id, Version: upgrade} }

// Matches reports whether m is selected by rule, which is an id, LABEL=VALUE, or empty for any machine.
func (m *Member) Matches(rule string) bool {
	if label, want, ok := strings.Cut(rule, "="); ok {
		value, set := m.Labels[label]
		return set && value == want
	}
	return rule == "" || rule == m.ID
}

const hintRollout = "pacectl rollout"

func (d *Deployment) check() *refusal {
	return cmp.Or(
		checkText("digest", d.Tried.Digest, maxDigest),
		checkText("error", d.Error, MaxLastError),
		checkText("version", d.Upgrade, MaxVersion),
		checkText("reason", d.Unable, MaxOutcomeError),
	)
}

// editRollout returns the writable rollout, or nil if nothing was pushed.
func (ch *change) editRollout() *Rollout {
	ch.result.Changed |= ChangedProvision
	if r := ch.data.Rollout; r != nil {
		ch.data.Rollout = new(*r)
		ch.data.Rollout.Batches = slices.Clone(r.Batches)
	}
	return ch.data.Rollout
}

func applyPush(ch *change, c *Command) *refusal {
	old := cmp.Or(ch.editRollout(), &Rollout{})
	if r := cmp.Or(checkText("digest", c.Bundle.Digest, maxDigest), checkText("canary", c.Value, maxDetail)); r != nil {
		return r
	}
	// A bundle from the future, pushed under a wrong clock, must not block all later pushes.
	if c.Bundle.Serial <= old.Newest.Serial && old.Newest.Serial <= c.At+MaxSerialAhead {
		return refuse("Check this machine's clock, and push again.", "the bundle is not newer than the fleet's")
	}
	hasCanary := false
	for m := range ch.Members() {
		hasCanary = hasCanary || m.Matches(c.Value)
		if m.Deployment.Upgrade != "" { // The helper asks again if it still wants that version.
			m.Deployment.Upgrade = ""
			ch.put(m)
		}
	}
	if !hasCanary {
		return refuse("To list the labels, run: pacectl machines", "no machine matches the canary %q", c.Value)
	}
	ch.data.Rollout = &Rollout{Newest: c.Bundle, Good: old.Good, Started: c.At, CanaryRule: c.Value}
	ch.establish()
	ch.audit("push", "", c.Name)
	return nil
}

// applyGrant checks again what an operator may have changed since the leader planned the batch.
func applyGrant(ch *change, c *Command) *refusal {
	r := ch.editRollout()
	if r == nil || len(c.IDs) == 0 || c.Bundle != r.Newest && c.Bundle != r.Good || ch.Bool(SettingProvisionPaused) {
		return refuse(hintRollout, "the rollout was paused or replaced")
	}
	for _, id := range c.IDs {
		m, ok := ch.Member(id)
		d := &m.Deployment
		if !ok || d.Held || d.Turn != 0 {
			return refuse(hintRollout, "%s is removed, held or applying", clip(id))
		}
		*d = Deployment{Serial: d.Serial, Tried: c.Bundle, Turn: ch.Revision(), Upgrade: d.Upgrade}
		ch.put(m)
	}
	if c.Bundle == r.Newest && !r.Done() && len(r.Batches) < maxBatches {
		r.Batches = append(r.Batches,
			Batch{Turn: ch.Revision(), Canary: !r.Proven, First: c.IDs[0], Size: len(c.IDs), Started: c.At})
	}
	return nil
}

func applyReport(ch *change, c *Command) *refusal {
	if ch.editRollout() == nil {
		return refuse(hintRollout, "no bundle was pushed")
	}
	for _, report := range c.Reports {
		switch m, ok := ch.Member(report.ID); {
		case !ok:
		case report.Turn == 0:
			m.Deployment.Unable = fit(report.Unable, MaxOutcomeError)
			ch.put(m)
		case report.Turn == m.Deployment.Turn:
			ch.endTurn(&m.Deployment, report)
			ch.put(m)
		}
	}
	return nil
}

func (ch *change) endTurn(d *Deployment, report Report) {
	d.Turn, d.Error, d.Lost = 0, fit(report.Error, MaxLastError), report.Lost
	applied := d.Error == ""
	if applied {
		d.Serial = d.Tried.Serial
	} else {
		ch.audit("apply-failed", report.ID, d.Error)
	}
	if report.Broken {
		d.Serial = 0
	}
	r := ch.data.Rollout
	if d.Tried != r.Newest {
		return
	}
	if i := slices.IndexFunc(r.Batches, func(b Batch) bool { return b.Turn == report.Turn }); i >= 0 {
		r.Batches[i].Ended = ch.cmd.At
		if applied {
			r.Batches[i].Applied++
		}
	}
	// A machine counts once, and only by its latest result.
	r.Failed = slices.DeleteFunc(slices.Clone(r.Failed), func(id string) bool { return id == report.ID })
	if applied {
		r.Proven = true
		return
	}
	if len(r.Failed) < MaxFailures {
		r.Failed = append(r.Failed, report.ID)
	}
	if !r.Proven {
		r.Stopped = "the canary failed"
	} else if len(r.Failed) >= MaxFailures {
		r.Stopped = fmt.Sprintf("%d machines failed", MaxFailures)
	}
}

func applyFinish(ch *change, c *Command) *refusal {
	if r := ch.editRollout(); r != nil && r.Newest == c.Bundle {
		r.Good = r.Newest
	}
	return nil
}

func applyResume(ch *change, _ *Command) *refusal {
	if r := ch.editRollout(); r != nil {
		r.Stopped, r.Failed, r.CanaryRule = "", nil, ""
	}
	return nil
}

func applyHold(ch *change, c *Command, m *Member) *refusal {
	m.Deployment.Held = c.Kind == KindHold
	ch.result.Changed |= ChangedProvision
	ch.audit(string(c.Kind), c.ID, "")
	return nil
}

func applyReapply(ch *change, c *Command, m *Member) *refusal {
	m.Deployment.Again, m.Deployment.Upgrade = true, fit(c.Version, MaxVersion)
	ch.result.Changed |= ChangedProvision
	return nil
}
