package rollout

import (
	"cmp"
	"maps"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
	"pace-node/internal/util/display"
)

// A verdict is one answer, so it has room for only so many groups of each kind, and so many names in each group.
const (
	maxAftermathGroups = 4
	maxAftermathNames  = 6
)

// aftermath is what a machine has said about the end of an attempt. Like lastLines, it stays in the leader's memory.
type aftermath struct {
	attempt string // its id
	executor.Aftermath
}

// note ignores an answer without an aftermath, because an old answer may arrive after a newer one.
func (a *aftermath) note(news api.Progress) {
	if news.Aftermath != (executor.Aftermath{}) {
		*a = aftermath{news.AttemptID, news.Aftermath.Cleaned()}
	}
}

// aftermathOf sums up the latest attempts of the machines that have got the change of a command.
func (s *Service) aftermathOf(v *fleet.View, p *planner.Plan, question planner.Question) (all []api.Aftermath) {
	// A push says what it changes before it starts. Nothing shows what a label or a secret does to a template.
	namesReplaced := question.Push == 0
	concerns := p.Carries(question)

	type key struct {
		kind  api.AftermathKind
		paths string
	}
	names := map[key][]string{}
	for id, reported := range s.reportedAftermaths() {
		m, isMember := v.Member(id)
		if !isMember || reported.attempt != attemptID(v, &m.Deployment) || !concerns(&m) {
			continue
		}
		add := func(applies bool, k key) {
			if applies {
				names[k] = append(names[k], v.NameOf(id))
			}
		}
		add(reported.Discarded != "", key{api.FilesDiscarded, reported.Discarded})
		add(reported.Left != "", key{api.FilesLeft, reported.Left})
		add(reported.Replaced != "" && namesReplaced, key{api.FilesReplaced, reported.Replaced})
		add(reported.Restored != "", key{api.FilesRestored, reported.Restored})
		add(reported.Reverted != "", key{api.FilesReverted, reported.Reverted})
		add(reported.Stale != "", key{api.FilesStale, reported.Stale})
		add(reported.WasUnhealthy, key{kind: api.WasUnhealthy})
	}
	if removed := removedCertificates(v, question); len(removed) > 0 {
		names[key{kind: api.CertificateRemoved}] = removed
	}

	// The largest groups come first. The others of a kind become one group without paths.
	keys := slices.SortedFunc(maps.Keys(names), func(a, b key) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), len(names[b])-len(names[a]), cmp.Compare(a.paths, b.paths))
	})
	groups := map[api.AftermathKind]int{}
	for _, k := range keys {
		groups[k.kind]++
		if groups[k.kind] <= maxAftermathGroups {
			all = append(all, api.Aftermath{Kind: k.kind, Paths: k.paths})
		} else if groups[k.kind] == maxAftermathGroups+1 {
			all = append(all, api.Aftermath{Kind: k.kind})
		}

		group := &all[len(all)-1]
		group.Count += len(names[k])
		slices.SortFunc(names[k], display.CompareNames)
		group.Machines = append(group.Machines, names[k]...)
		group.Machines = group.Machines[:min(len(group.Machines), maxAftermathNames)]
	}
	return all
}

// removedCertificates names the machines of a command whose last answer from the helper has taken their certificate
// away. Only an apply command and a label can cause that.
func removedCertificates(v *fleet.View, question planner.Question) (names []string) {
	if question.Apply == 0 && len(question.Labels) == 0 {
		return nil
	}
	for m := range v.Members() {
		if m.Provision.CertificateRemoved && question.MayConcern(m.ID) {
			names = append(names, v.NameOf(m.ID))
		}
	}
	return names
}

// reportedAftermaths returns what the machines have reported, by their ids. Only the leader knows that.
func (s *Service) reportedAftermaths() map[string]aftermath {
	l := s.leader.Load()
	if l == nil {
		return nil
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	reported := map[string]aftermath{}
	for id, c := range l.contacts {
		if c.aftermath.attempt != "" {
			reported[id] = c.aftermath
		}
	}
	return reported
}
