package cli

import (
	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/identity"
	"pace-node/internal/formation"
	"pace-node/internal/membership/invite"
)

// noteOlderPinsAndInvites says what to replace after a promotion. A pin or an invite names the voters of its time.
// The promotion has succeeded, so an error only shortens the advice.
func noteOlderPinsAndInvites(s *session.Session, promoted []member) {
	const rule = "a machine with an older --fleet-id cannot join while a new voter leads"
	pin, err := pinWith(s, promoted)
	if err != nil {
		s.UI.Note("%s. For the new value, run: pacectl node", rule)
		return
	}
	s.UI.Note("%s. Members keep their value. If you pin new machines, use --fleet-id=%s", rule, pin)

	list, err := session.Fetch(s, api.ListInvites)
	if err != nil {
		return
	}
	var older []string
	for _, open := range list.Invites {
		if open.Used < open.Uses && open.Voters < min(len(pin.Keys), invite.MaxVoters) {
			older = append(older, open.ID)
		}
	}
	if len(older) > 0 {
		s.UI.Note("these invites work only while one of the earlier voters is on: %s. "+
			"To create a new one, run: pacectl invite", ui.List(older))
	}
}

// pinWith returns the fleet's pin. It adds the promoted machines, because a node that does not lead may be behind.
func pinWith(s *session.Session, promoted []member) (*formation.Pin, error) {
	node, err := session.Fetch(s, api.GetNode)
	if err != nil {
		return nil, err
	}
	pin, err := formation.ParsePin(node.PinForOthers)
	if err != nil {
		return nil, err
	}

	for _, m := range promoted {
		key, err := identity.ParsePublicKey(m.Key)
		if err != nil {
			return nil, err
		}
		pin = pin.With(key)
	}
	return pin, nil
}
