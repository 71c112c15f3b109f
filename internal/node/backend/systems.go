package backend

import (
	"maps"
	"strings"
	"sync"

	"pace-node/internal/fleet"
	"pace-node/internal/wire"
)

// maxSystemText limits each text of a wire.System, in bytes.
const maxSystemText = 80

// systems holds what members have announced about their systems. It is not replicated, because only people read it.
// Each new leader hears it again from the machines that are online.
type systems struct {
	mu   sync.Mutex
	byID map[string]wire.System
}

func (s *systems) record(v *fleet.View, id string, system wire.System) {
	clip := func(text string) string {
		return strings.Clone(strings.ToValidUTF8(wire.Printable(text[:min(len(text), maxSystemText)]), ""))
	}
	system.Name = clip(system.Name)
	system.Kernel = clip(system.Kernel)
	system.Distribution = clip(system.Distribution)

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID == nil {
		s.byID = map[string]wire.System{}
	}
	s.byID[id] = system

	if len(s.byID) > v.Len() {
		maps.DeleteFunc(s.byID, func(id string, _ wire.System) bool {
			_, isMember := v.Member(id)
			return !isMember
		})
	}
}

func (s *systems) of(id string) wire.System {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byID[id]
}
