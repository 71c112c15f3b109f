package fleet

import (
	"cmp"
	"slices"
)

// MaxHistory is how many pushes the voters keep, with the newest.
const MaxHistory = 10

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

// Past is a push, and where its rollout stood when the next push came.
type Past struct {
	Release
	Finished    bool `json:"finished,omitempty"`   // the leader waited for no more machines
	Incomplete  bool `json:"incomplete,omitempty"` // an online or failed machine lacked the bundle
	HadFailures bool `json:"had_failures,omitempty"`
}

// History returns the pushes that are kept, newest first. They always include the last known good bundle.
func (r *Rollout) History() []Past {
	history := r.recent()
	isGood := func(past Past) bool { return past.Bundle == r.LastGood.Bundle }
	if r.LastGood.Serial != 0 && !slices.ContainsFunc(history, isGood) {
		history = append(history, Past{Release: r.LastGood, Finished: true})
	}
	return history
}

func (r *Rollout) recent() []Past {
	newest := Past{Release: r.Newest, Finished: r.Done(), HadFailures: len(r.Failures) > 0}
	return append([]Past{newest}, r.Earlier...)
}

// earlierAfterPush returns the value of Earlier after the next push. It stores incomplete in the newest entry.
func (r *Rollout) earlierAfterPush(incomplete bool) []Past {
	if r.Newest.Serial == 0 {
		return nil
	}

	recent := r.recent()
	recent[0].Incomplete = incomplete
	return recent[:min(len(recent), MaxHistory-1)]
}
