package leader

// This file commits an operator's change to the fleet's state, such as a setting, and builds the answer.

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/membership"
)

// change runs do if this machine is the leader, and otherwise returns a redirect to the leader.
// do gets the Term, which is this machine's current period of leadership. It has ProposeTimeout to finish, and returns
// a sentence for the operator.
func (s *Service) change(ctx context.Context, do func(context.Context, *Term) (string, error)) (api.Done, error) {
	term, err := s.Term(ctx)
	if err != nil {
		return api.Done{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, membership.ProposeTimeout)
	defer cancel()
	return s.done(do(ctx, term))
}

// commit commits one command to the fleet's state. Like change, it works only on the leader.
// text is the sentence for the operator.
func (s *Service) commit(ctx context.Context, command fleet.Command, text string) (api.Done, error) {
	if _, err := s.manager.Propose(ctx, command); err != nil {
		return api.Done{}, err
	}
	return s.done(text, nil)
}

func (s *Service) done(text string, err error) (api.Done, error) {
	if err != nil {
		return api.Done{}, err
	}
	return api.Done{V: api.DocumentVersion, Text: text, Revision: s.manager.View().Revision()}, nil
}

// Set changes a setting of the fleet.
func (s *Service) Set(ctx context.Context, from api.Sender, r api.SetRequest) (api.Done, error) {
	if err := fleet.CheckSetting(r.Name, r.Value); err != nil {
		return api.Done{}, err
	}

	v := s.manager.View()
	endsPause := r.Name == fleet.SettingRolloutPaused && r.Value != "true" && v.Bool(r.Name)
	if endsPause {
		if err := s.rollout.CheckResume(ctx, v); err != nil {
			return api.Done{}, err
		}
	}

	text := fmt.Sprintf("%s is now %s.", r.Name, cmp.Or(r.Value, "at its default"))
	set := fleet.Set{Name: r.Name, Value: r.Value}
	return s.commit(ctx, fleet.NewCommand(set, from.Key.String(), time.Now().Unix()), text)
}
