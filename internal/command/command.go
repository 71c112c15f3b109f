// Package command carries the signed commands of "pacectl run" from the leader to the machines.
//
// The workstation decides which machine is next, and each machine remembers what it has run. So the leader can change
// at any time.
package command

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/executor/runner"
	"pace-node/internal/fleet"
	"pace-node/internal/host"
	"pace-node/internal/limit"
	"pace-node/internal/schedule/plan"
	"pace-node/internal/signed"
	"pace-node/internal/signers"
	"pace-node/internal/store"
	"pace-node/internal/wire"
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
	Runner  *runner.Runner
	Signers *signers.Service
	Machine func() executor.Request                                    // returns this machine's Name and Provisioned
	Secrets func(ctx context.Context, id string) executor.SecretUpdate // on the leader, for any machine
	Dir     string                                                     // where folders are kept; created on first use
	Bundles *store.Shared                                              // has chunks that a folder may share
	Logger  *slog.Logger
}

// Service is one node's part in running commands. It is safe for concurrent use.
type Service struct {
	cfg     Config
	node    Node
	folders *folders
}

// New returns a Service. Call Run too.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, node: cfg.Node, folders: &folders{cfg: &cfg, wake: make(limit.Signal, 1)}}
}

var errTooManyMachines = api.Refuse("the request names too many machines", "Send fewer at once.")

// RunCommand passes an order on to machines, and returns their replies.
func (s *Service) RunCommand(ctx context.Context, from api.Sender, request api.RunRequest) (api.RunAnswer, error) {
	if len(request.Machines) > api.MaxRunMachines {
		return api.RunAnswer{}, errTooManyMachines
	}

	only, err := s.limitOf(from, request)
	if err != nil {
		return api.RunAnswer{}, err
	}

	// Decide first which machines get the order, so that the audit log names exactly those.
	replies := make([]api.RunReply, len(request.Machines))
	var recipients []string
	staleEpoch := s.node.StaleEpoch()
	for i, id := range request.Machines {
		switch m, _ := s.node.View().Member(id); {
		case !only.Includes(m.Labels):
			replies[i].Result = executor.RefuseCommand("this key signs only for " + only.String())
		case request.Order.Signed != "" && staleEpoch[id]:
			replies[i].Result = executor.RefuseCommand(plan.StaleEpochCause)
		case !s.node.Connected(id):
			replies[i].Offline = true
		case !slices.Contains(recipients, id):
			recipients = append(recipients, id)
		}
	}
	if request.Order.Signed != "" {
		if err := s.record(ctx, from, request.Order.Signed, recipients); err != nil {
			return api.RunAnswer{}, err
		}
	}

	var calls sync.WaitGroup
	for i, id := range request.Machines {
		if !slices.Contains(recipients, id) {
			continue
		}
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

// limitOf returns the limit of a run's key. A machine answers by the run's id alone, which a sender can copy from
// another run. So only this limit keeps a limited login from reading the output of other machines.
// The login must have made the run, because its machines also see those of other limited keys.
func (s *Service) limitOf(from api.Sender, request api.RunRequest) (signed.Limit, error) {
	c, signer, err := signed.ReadCommand(cmp.Or(request.Order.Signed, request.Proof))
	only := s.cfg.Signers.LimitOf(signer)
	isOwn := c.ID == request.Order.ID && c.StopDigest == signed.StopDigest(signed.StopDigest(request.Token))
	if from.Limited && (err != nil || len(only) == 0 || !isOwn) {
		return nil, api.ErrNeedsLimitedKey
	}
	return only, nil
}

// record commits a run's audit entry, or adds machines to it. If that fails, no machine may get the command.
// The entry is in the fleet's state, so a retry or a new leader finds it, and adds no second one.
func (s *Service) record(ctx context.Context, from api.Sender, document string, machines []string) error {
	c, signer, err := signed.ReadCommand(document)
	if err != nil {
		return api.Refuse(err.Error(), "Check that pacectl and the node have the same version.")
	}
	if s.cfg.Signers.Removed(signer) { // Some machines may still trust that key.
		return signers.RefuseRemoved(signer)
	}

	text := describe(c)
	if len(text) > fleet.MaxAuditText {
		return api.Refuse("the command is too long for the fleet's log",
			"Nothing was run. Put the command into a script, and send that with --folder.")
	}

	// A machine forgets an id after a day. The same id with a later date is then a new run.
	group := fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, c.ID, " ", c.Began, " ", signer)))
	entry := fleet.AuditMany("run", group, text, machines, from.Key.String(), time.Now().Unix()).SignedBy(signer)
	if len(machines) == 0 || s.node.View().Audited(entry) {
		return nil
	}
	return s.node.Propose(ctx, entry)
}

// describe returns the whole command as one line. Control characters are escaped.
func describe(c signed.Command) string {
	words := make([]string, len(c.Argv))
	for i, word := range c.Argv {
		words[i] = wire.Printable(host.ShellQuote(word))
	}
	if c.Folder != nil {
		words = slices.Insert(words, 0, fmt.Sprintf("(in the folder %.12s)", wire.Printable(c.Folder.SHA256)))
	}
	return strings.Join(words, " ")
}

// passOn asks one machine. It limits the reply, so that a hacked machine cannot spoil the answer for the others.
func (s *Service) passOn(ctx context.Context, id string, command executor.CommandOrder) api.RunReply {
	deadline := time.Now().Add(executor.MaxCommandWait + answerTimeout)

	command.LabelChanges = nil
	command.Secrets = executor.SecretUpdate{}
	if command.Signed != "" {
		loading, cancel := context.WithTimeout(ctx, answerTimeout) // It may ask other voters for a value.
		defer cancel()
		command.Secrets = s.cfg.Secrets(loading, id)
		for _, change := range s.node.View().LabelChanges(id) {
			command.LabelChanges = append(command.LabelChanges, change.Signed)
		}
	}

	ctx, cancel := context.WithDeadline(ctx, deadline.Add(command.Secrets.TravelTime()))
	defer cancel()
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

	request := s.cfg.Machine()
	request.Fleet = s.node.View().FleetID()
	request.Machine = s.node.ID()

	c, _, _ := signed.ReadCommand(order.Signed) // The runner explains an invalid command.
	if c.Folder == nil {
		return s.cfg.Runner.Command(ctx, order, request, nil)
	}
	return s.executeInFolder(ctx, order, request, store.File{Digest: c.Folder.SHA256, Size: c.Folder.Size})
}

// executeInFolder hands over a command with its folder. Once the runner has answered, it has a copy or needs none.
func (s *Service) executeInFolder(
	ctx context.Context, order executor.CommandOrder, request executor.Request, file store.File,
) (executor.CommandResult, error) {
	source := s.folders.complete(file)
	if source == nil { // The command may have started earlier, which only the runner knows.
		return s.cfg.Runner.Command(ctx, order, request, nil)
	}
	archive, err := source.Open(ctx, file)
	if err != nil {
		return executor.CommandResult{}, err
	}

	result, err := s.cfg.Runner.Command(ctx, order, request, archive)
	archive.Close()
	if err == nil {
		s.folders.discard(file, false)
	}
	return result, err
}
