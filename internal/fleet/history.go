package fleet

import (
	"cmp"
	"slices"
)

// Limits of Rollout.Pushes.
const (
	// MaxHistory is how many pushes the voters keep, as long as no more are needed.
	MaxHistory = 10
	// MaxPushes is how many they keep at most.
	MaxPushes = 50
)

// maxOrigin limits each text of an Origin, in bytes.
const maxOrigin = 200

// Origin says where a bundle came from. The operator's workstation signs it with the bundle.
type Origin struct {
	Author      string `json:"author,omitempty"`      // the name that the signer gave; nothing verifies it
	Commit      string `json:"commit,omitempty"`      // git's full hash
	Message     string `json:"message,omitempty"`     // one line
	Uncommitted bool   `json:"uncommitted,omitempty"` // the folder differed from Commit
	Restores    int    `json:"restores,omitempty"`    // for a rollback, the number of the earlier push
}

// Shortened returns the origin with its texts as the state stores them.
func (o Origin) Shortened() Origin {
	o.Author = fit(o.Author, maxOrigin)
	o.Commit = fit(o.Commit, maxOrigin)
	o.Message = fit(o.Message, maxOrigin)
	return o
}

func (o Origin) check() *refusal {
	return cmp.Or(
		checkText("author", o.Author, maxOrigin),
		checkText("commit", o.Commit, maxOrigin),
		checkText("message", o.Message, maxOrigin),
	)
}

// Need says why the voters keep a push.
type Need int

// The needs, weakest first.
const (
	NotNeeded    Need = iota
	NeededLater       // a rollback may restore it, or a machine that joins or gets other labels may get it
	NeededNow         // a machine has it, or has tried it last
	NeededTarget      // it is the newest push that selects some machine
)

// NeededPushes says why each push is kept, by its number. v must have a rollout.
func (v *View) NeededPushes() map[int]Need {
	r := v.Rollout()
	needs := map[int]Need{}
	raise := func(number int, need Need) { needs[number] = max(needs[number], need) }

	raise(r.Newest().Number, NeededTarget)
	for i, push := range r.Pushes {
		if !slices.ContainsFunc(r.Pushes[:i], func(newer Release) bool { return newer.Only.covers(push.Only) }) {
			raise(push.Number, NeededLater)
		}
	}
	for m := range v.Members() {
		for _, begun := range m.Deployment.Begun { // It decides which older pushes the machine refuses.
			raise(int(begun.Number), NeededLater)
		}
		raise(m.Deployment.Previous, NeededLater)
		raise(m.Deployment.Push, NeededNow)
		raise(m.Deployment.Tried, NeededNow)
		if target := r.NewestFor(&m); target != nil {
			raise(target.Number, NeededTarget)
		}
	}
	return needs
}

// CurrentPushes returns the pushes that some machine has or should have, newest first. v must have a rollout.
func (v *View) CurrentPushes() []Release {
	needs := v.NeededPushes()
	return without(v.Rollout().Pushes, func(push Release) bool { return needs[push.Number] < NeededNow })
}

// dropOldPushes keeps the history within its limits, so that no push is ever refused for lack of room.
// It drops the oldest of the pushes that are needed least.
func (ch *change) dropOldPushes(r *Rollout) {
	if len(r.Pushes) <= MaxHistory {
		return
	}

	needs := ch.NeededPushes()
	targets := map[int]int{} // how many machines each push is the newest for
	for m := range ch.Members() {
		if target := r.NewestFor(&m); target != nil {
			targets[target.Number]++
		}
	}

	for len(r.Pushes) > MaxHistory {
		oldest := slices.MinFunc(r.Pushes[1:], func(a, b Release) int {
			return cmp.Or(
				cmp.Compare(needs[a.Number], needs[b.Number]),
				cmp.Compare(targets[a.Number], targets[b.Number]),
				cmp.Compare(a.Number, b.Number),
			)
		})
		if needs[oldest.Number] != NotNeeded && len(r.Pushes) <= MaxPushes {
			return
		}
		r.Pushes = without(r.Pushes, func(push Release) bool { return push.Number == oldest.Number })
		r.forget(func(f Failure) bool { return f.Change == PushChange(oldest.Number) })
	}
}
