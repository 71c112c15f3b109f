// Package command carries the signed commands of "pacectl run" from the leader to the machines.
//
// The workstation decides which machine is next, and each machine remembers what it has run. So the leader can change
// at any time.
package command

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
	"pace-node/internal/signers"
)

// answerTimeout is how long a machine may take to answer, on top of the wait that the order asks for.
const answerTimeout = 5 * time.Second

// Node is what a Service needs from its node. Any goroutine may call the methods.
type Node interface {
	api.Link
	ID() string
	// Propose commits a command. It fails unless this node leads.
	Propose(context.Context, fleet.Command) error
	// Connected reports whether id is this machine, or there is a session with that machine.
	Connected(id string) bool
	// StaleEpoch returns the ids of the machines that have not followed the fleet's last recovery.
	StaleEpoch() map[string]bool
	// RefusesWork returns why this machine takes no work from its fleet, or "".
	RefusesWork() string
}

// Config configures a Service. No field may be nil.
type Config struct {
	Node    Node
	Runner  *executor.Runner
	Signers *signers.Service
}

// Service is one node's part in running commands. It is safe for concurrent use.
type Service struct {
	cfg  Config
	node Node
}

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg: cfg, node: cfg.Node} }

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

	ctx, cancel := context.WithTimeout(ctx, executor.MaxCommandWait+answerTimeout)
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

// admitCommand refuses a removed signer, whom some machines may still trust. It logs the command if the request asks.
func (s *Service) admitCommand(ctx context.Context, from api.Sender, request api.RunRequest) error {
	c, signer, err := signed.ReadCommand(request.Order.Signed)
	switch {
	case err != nil:
		return api.Refuse(err.Error(), "Check that pacectl and the node have the same version.")
	case s.cfg.Signers.Removed(signer):
		return signers.RefuseRemoved(signer)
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
	if !s.node.Connected(id) {
		return api.RunReply{Offline: true}
	}
	result, err := api.OrderRun.Send(ctx, s.node, id, command)
	if err != nil {
		return api.RunReply{NoAnswer: api.ClipReason(err.Error())}
	}

	if !slices.Contains(executor.CommandStates, result.State) || len(result.Output) > executor.MaxCommandOutput {
		return api.RunReply{NoAnswer: api.ErrInvalidAnswer.Error()}
	}
	result.Reason = api.ClipReason(result.Reason)
	return api.RunReply{Result: result}
}

// Execute hands a command to package executor, which alone decides whether it may run on this machine.
func (s *Service) Execute(ctx context.Context, order executor.CommandOrder) (executor.CommandResult, error) {
	if why := s.node.RefusesWork(); why != "" && order.Signed != "" {
		return executor.RefuseCommand(why), nil
	}
	return s.cfg.Runner.Command(ctx, order, executor.Identity{Fleet: s.node.View().FleetID(), Machine: s.node.ID()})
}
