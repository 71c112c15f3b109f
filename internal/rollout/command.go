package rollout

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/host"
	"pace-node/internal/rollout/bundle"
	"pace-node/internal/wire"
)

// This file carries signed commands. The desk decides who is next, and each machine remembers what it has run.
// So the leader keeps no state, and may change at any time.

// maxReason limits a machine's text in an answer about many machines, in bytes.
const maxReason = 400

// RunCommand passes an order on to machines, and returns their replies.
func (s *Service) RunCommand(ctx context.Context, from api.Sender, request api.RunRequest) (api.RunAnswer, error) {
	if len(request.Machines) > api.MaxRunMachines {
		return api.RunAnswer{}, api.Refuse("the request names too many machines", "Send fewer at once.")
	}
	if request.Log {
		if err := s.logCommand(ctx, from, request.Order.Signed); err != nil {
			return api.RunAnswer{}, err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, bundle.MaxCommandWait+probeTimeout)
	defer cancel()
	encoded := api.RunCommandHere.With(request.Order) // once, because it lists every machine
	replies := make([]api.RunReply, len(request.Machines))

	var calls sync.WaitGroup
	for i, id := range request.Machines {
		calls.Go(func() {
			reply := s.passOn(ctx, id, request.Order, encoded)
			if len(reply.Result.Output) > api.RunOutputBudget/len(replies) {
				reply.Result.Output = nil
				reply.TooLarge = true
			}
			replies[i] = reply
		})
	}
	calls.Wait()
	return api.RunAnswer{Replies: replies}, nil
}

func (s *Service) logCommand(ctx context.Context, from api.Sender, signed string) error {
	c, signer, err := bundle.ReadCommand(signed)
	if err != nil {
		return api.Refuse(err.Error(), "Check that pacectl and the node have the same version.")
	}

	words := make([]string, len(c.Argv))
	for i, word := range c.Argv {
		words[i] = host.ShellQuote(word)
	}
	machines := api.Plural(len(c.Machines), "machine", "machines")
	detail := fmt.Sprintf("%s by %s: %s", machines, signer, strings.Join(words, " "))
	return s.node.Propose(ctx, fleet.Audit("run", "", detail, from.Key.String(), time.Now().Unix()))
}

// passOn asks one machine. It limits the reply, so that a hacked machine cannot spoil the answer for the others.
func (s *Service) passOn(ctx context.Context, id string, order bundle.CommandOrder, encoded api.Request) api.RunReply {
	var result bundle.CommandResult
	var err error
	switch {
	case !s.connected(id):
		return api.RunReply{Offline: true}
	case id == s.node.ID():
		result, err = s.RunCommandHere(ctx, api.Sender{}, order)
	default:
		result, err = decodeResult(s.caller(id)(ctx, encoded))
	}

	if err != nil {
		return api.RunReply{NoAnswer: clipReason(err.Error())}
	}
	result.Reason = clipReason(result.Reason)
	return api.RunReply{Result: result}
}

func decodeResult(answer []byte, err error) (bundle.CommandResult, error) {
	if err != nil {
		return bundle.CommandResult{}, err
	}
	result, err := wire.DecodeDocument[bundle.CommandResult](answer)
	knownState := slices.Contains(bundle.CommandStates, result.State)
	if err != nil || !knownState || len(result.Output) > bundle.MaxCommandOutput {
		return bundle.CommandResult{}, errors.New("its answer is invalid")
	}
	return result, nil
}

func clipReason(text string) string {
	text = api.Sentence(text[:min(len(text), maxReason)])
	return strings.ToValidUTF8(text[:min(len(text), maxReason)], "")
}

// RunCommandHere hands an order to package bundle, which alone decides whether the command may run.
func (s *Service) RunCommandHere(
	ctx context.Context, _ api.Sender, order bundle.CommandOrder,
) (bundle.CommandResult, error) {
	if why := s.node.RefusesWork(); why != "" && order.Signed != "" {
		return bundle.RefuseCommand(why), nil
	}
	return s.runner.Command(ctx, order, bundle.Identity{Fleet: s.node.View().FleetID(), Machine: s.node.ID()})
}
