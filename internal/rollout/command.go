package rollout

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/host"
	"pace-node/internal/rollout/plan"
	"pace-node/internal/signed"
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
	if request.Order.Signed != "" {
		if err := s.admitCommand(ctx, from, request); err != nil {
			return api.RunAnswer{}, err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, executor.MaxCommandWait+probeTimeout)
	defer cancel()
	replies := make([]api.RunReply, len(request.Machines))

	var calls sync.WaitGroup
	for i, id := range request.Machines {
		calls.Go(func() {
			reply := s.passOn(ctx, id, request.Order)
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

// admitCommand refuses a removed signer, whom some machines may still trust. It logs the command if the desk asks.
func (s *Service) admitCommand(ctx context.Context, from api.Sender, request api.RunRequest) error {
	c, signer, err := signed.ReadCommand(request.Order.Signed)
	switch {
	case err != nil:
		return api.Refuse(err.Error(), "Check that pacectl and the node have the same version.")
	case s.Removed(signer):
		return refuseRemoved(signer)
	case !request.Log:
		return nil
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
func (s *Service) passOn(ctx context.Context, id string, command executor.CommandOrder) api.RunReply {
	if command.Signed != "" && s.node.StaleEpoch()[id] {
		return api.RunReply{Result: executor.RefuseCommand(plan.StaleEpochCause)}
	}
	if !s.connected(id) {
		return api.RunReply{Offline: true}
	}
	answer, err := s.order(ctx, id, order{Kind: orderRun, Run: command})
	if err != nil {
		return api.RunReply{NoAnswer: clipReason(err.Error())}
	}

	result := answer.Run
	if !slices.Contains(executor.CommandStates, result.State) || len(result.Output) > executor.MaxCommandOutput {
		return api.RunReply{NoAnswer: "its answer is invalid"}
	}
	result.Reason = clipReason(result.Reason)
	return api.RunReply{Result: result}
}

func clipReason(text string) string {
	text = api.Sentence(text[:min(len(text), maxReason)])
	return strings.ToValidUTF8(text[:min(len(text), maxReason)], "")
}

// answerRun hands a command to package executor, which alone decides whether it may run.
func (s *Service) answerRun(ctx context.Context, command executor.CommandOrder) (reply, error) {
	if why := s.node.RefusesWork(); why != "" && command.Signed != "" {
		return reply{Run: executor.RefuseCommand(why)}, nil
	}
	result, err := s.runner.Command(ctx, command, s.identity())
	return reply{Run: result}, err
}
