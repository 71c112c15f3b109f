package rollout

// This file finds the machines that pace.yaml lists under another form of their names. Such a machine gets only the
// shared values. It may join long after the push, when no pacectl has the list, so the leader must notice it.

import (
	"context"
	"maps"

	"pace-node/internal/bundle/list"
	"pace-node/internal/fleet"
)

// readListedNames keeps l.listedNames filled for the pushes that are some machine's target.
// It reads each list once in a term, in the background. An unreadable one only costs a warning.
func (l *leader) readListedNames(ctx context.Context, v *fleet.View) {
	targets := map[int]bool{}
	for m := range v.ReadMembers() {
		if push := v.Rollout().NewestFor(m); push != nil {
			targets[push.Number] = true
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.listedNames, func(number int, _ list.Names) bool { return !targets[number] })
	for number := range targets {
		if _, wasRead := l.listedNames[number]; wasRead {
			continue
		}

		l.listedNames[number] = list.Names{}
		l.workers.Go(func() {
			var listed list.List
			if push, err := l.openPush(ctx, number); err == nil {
				listed, _ = l.listOf(ctx, push, false)
			}
			names := listed.Names()

			l.mu.Lock()
			defer l.mu.Unlock()
			l.listedNames[number] = names
		})
	}
}

// nearlyListed returns list.Names.NearMatch for a push. Only the leader knows.
func (s *Service) nearlyListed(push int, name string) string {
	l := s.leader.Load()
	if l == nil {
		return ""
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.listedNames[push].NearMatch(name)
}
