// Package runs carries the signed commands of "pacectl run" from the leader to the machines.
//
// The workstation decides which machine is next, and each machine remembers what it has run. So the leader can change
// at any time.
//
// An order is what the leader sends to one machine. An order with Signed starts the command. An order without it only
// asks about a command that was sent earlier. The executor is the part of pace-node that runs commands as root.
package runs

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/executor/client"
	"pace-node/internal/executor/run"
	"pace-node/internal/executor/secrets"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/planner"
	"pace-node/internal/signers"
	"pace-node/internal/store"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
)

const (
	// answerTimeout is how long a machine may take to answer, on top of the wait that the order asks for.
	answerTimeout = 5 * time.Second
	// maxSecretMemory limits the secrets that are on their way to machines at once, in bytes. That is 6 KiB for each
	// machine of the largest fleet. With more, some machines wait until others have got theirs.
	maxSecretMemory = 64 << 20
)

// Node is what a Service needs from its node. Any goroutine may call the methods.
type Node interface {
	api.Link
	ID() string
	// Propose commits a command. It fails unless this node leads.
	Propose(context.Context, fleet.Command) error
	// Connected reports whether id is this machine, or there is a session with that machine.
	Connected(id string) bool
	// StaleEpoch returns the ids of the machines that have not followed the fleet's last "pacectl recover".
	StaleEpoch() map[string]bool
	// RefusesWork returns why this machine takes no work from its fleet, or "".
	RefusesWork() string
}

// Config configures a Service. No field may be nil.
type Config struct {
	Node     Node
	Executor *client.Client
	Signers  *signers.Service
	// Machine describes this machine to a command. It sets only Name, and Provisioned: the folder with the helper's
	// files for this machine, with its lock.
	Machine func() executor.Request
	Secrets func(ctx context.Context, id string) messages.SecretUpdate // on the leader, for any machine
	Dir     string                                                     // where folders are kept; created on first use
	Bundles *store.Store                                               // has pieces that a folder may share
	Logger  *slog.Logger
}

// Service is one node's part in running commands. It is safe for concurrent use.
type Service struct {
	cfg     Config
	node    Node
	folders *folders

	// The rest is only used on the leader.
	calls        *calls
	secretMemory *semaphore.Weighted // in bytes
}

// New returns a Service. Call Loop too.
func New(cfg Config) *Service {
	return &Service{
		cfg: cfg, node: cfg.Node, folders: &folders{cfg: &cfg, wake: make(async.Signal, 1)},
		calls:        &calls{runs: map[runKey]*runCalls{}, limitedRuns: map[string]int{}},
		secretMemory: semaphore.NewWeighted(maxSecretMemory),
	}
}

// Loop deletes unused folders until ctx ends. It then ends all calls to machines.
func (s *Service) Loop(ctx context.Context) {
	defer s.calls.close()
	s.folders.keepExpiring(ctx)
}

var errTooManyMachines = api.Refuse("the request names too many machines", "Send fewer at once.")

// RunCommand passes an order on to machines, and returns the replies that have arrived for the run.
func (s *Service) RunCommand(ctx context.Context, from api.Sender, request api.RunRequest) (api.RunAnswer, error) {
	if len(request.Machines) > api.MaxRunMachines {
		return api.RunAnswer{}, errTooManyMachines
	}
	run, err := s.readRun(from, request)
	if err != nil {
		return api.RunAnswer{}, err
	}

	// Decide first which machines get the order, so that the audit log names exactly those.
	recipients, excluded := s.chooseRecipients(request, run.only)
	if request.Order.Signed != "" {
		if err := s.record(ctx, from, run, recipients); err != nil {
			return api.RunAnswer{}, err
		}
	}

	key := runKey{id: request.Order.ID, token: request.Token, limited: from.Limited}
	for _, recipient := range recipients {
		passOn := func(ctx context.Context) api.RunReply { return s.passOn(ctx, recipient, request.Order) }
		if !s.calls.start(key, recipient.ID, passOn) {
			excluded = append(excluded, api.RunReply{ID: recipient.ID, NoAnswer: tooManyRuns})
		}
	}

	waiting, cancel := context.WithTimeout(ctx, min(request.Wait, api.MaxRunWait))
	defer cancel()
	answer := s.calls.collect(waiting, key)
	answer.Replies = append(answer.Replies, excluded...)
	return answer, nil
}

// signedRun is the verified command of a request.
type signedRun struct {
	signed.Command
	signer string       // the key's fingerprint
	only   signed.Limit // the labels to which that key is limited; empty if it has no limit
}

// readRun verifies the command of a request.
//
// A limited login may only ask about a run that it has started itself, with a limited key:
//   - A machine answers by the run's id alone, which a sender can copy from another run. So only the key's limit keeps
//     the login from reading the output of other machines.
//   - The login's machines also see commands that other limited keys have signed. So the login must prove with its
//     token that the command is its own.
func (s *Service) readRun(from api.Sender, request api.RunRequest) (signedRun, error) {
	// An order without Signed only asks about an earlier command. A login with full rights may do that without a
	// valid command, so the switch below ignores err in that case.
	c, signer, err := signed.ReadCommand(cmp.Or(request.Order.Signed, request.Command))
	run := signedRun{Command: c, signer: signer, only: s.cfg.Signers.LimitOf(signer)}

	hasLimitedKey := err == nil && len(run.only) > 0
	// signed.StopDigest is a plain SHA-256. The workstation applies it twice: to its secret token, which gives the stop
	// token that kills the command, and to the stop token, which gives c.StopDigest in the signed command.
	// Machines may see both hashes, but only the workstation that signed the command knows the token.
	stopToken := signed.StopDigest(request.Token)
	isOwn := c.ID == request.Order.ID && c.StopDigest == signed.StopDigest(stopToken)
	mayUseLimitedLogin := hasLimitedKey && isOwn
	switch {
	case errors.Is(err, signed.ErrTooOld):
		return signedRun{}, api.RefuseAsTooOld(display.Word(s.node.View().NameOf(s.node.ID())), "command")
	case from.Limited && !mayUseLimitedLogin:
		return signedRun{}, api.ErrNeedsLimitedKey
	case err != nil && request.Order.Signed != "":
		return signedRun{}, api.Refuse(err.Error(), "Check that pacectl and the node have the same version.")
	}
	return run, nil
}

// chooseRecipients returns the machines that get the request's order, each once, and a reply for each other machine.
func (s *Service) chooseRecipients(
	request api.RunRequest, only signed.Limit,
) (recipients []api.RunRecipient, excluded []api.RunReply) {
	view := s.node.View()
	staleEpoch := s.node.StaleEpoch()
	chosen := map[string]bool{}

	for _, machine := range request.Machines {
		id := machine.ID
		member, isMember := view.Member(id)
		switch {
		case !only.Includes(member.Labels):
			refusal := run.RefuseOrder("this key signs only for " + only.String())
			excluded = append(excluded, api.RunReply{ID: id, Result: refusal})
		case isMember && member.HasReplaced(machine.Disk):
			excluded = append(excluded, api.RunReply{ID: id, Result: run.RefuseOrder("it was re-imaged meanwhile")})
		case request.Order.Signed != "" && staleEpoch[id]:
			excluded = append(excluded, api.RunReply{ID: id, Result: run.RefuseOrder(planner.StaleEpochCause)})
		case !s.node.Connected(id):
			excluded = append(excluded, api.RunReply{ID: id, Offline: true})
		case !chosen[id]:
			chosen[id] = true
			recipients = append(recipients, machine)
		}
	}
	return recipients, excluded
}

// record commits a run's audit entry, or adds machines to it. If that fails, no machine may get the command.
// The entry is in the fleet's state, so a retry or a new leader finds it, and adds no second one.
func (s *Service) record(ctx context.Context, from api.Sender, run signedRun, recipients []api.RunRecipient) error {
	if s.cfg.Signers.Removed(run.signer) { // Some machines may still trust that key.
		return signers.RefuseRemoved(run.signer)
	}

	text := describe(run.Command)
	if len(text) > fleet.MaxAuditText {
		return api.Refuse("the command is too long for the fleet's log",
			"Nothing was run. Put the command into a script, and send that with --folder.")
	}

	machines := make([]string, len(recipients))
	for i, recipient := range recipients {
		machines[i] = recipient.ID
	}

	group := run.Digest(run.signer) // All requests of one run have the same group, so they share one entry.
	action := fleet.AuditMany{What: fleet.ActionRun, Group: group, Detail: text, Machines: machines}
	if len(machines) == 0 || s.node.View().Audited(action) {
		return nil
	}
	return s.node.Propose(ctx, fleet.NewCommand(action, from.Key.String(), time.Now().Unix()).SignedBy(run.signer))
}

// passOn gives one machine the order. A signed order also gets that machine's label changes and secrets, and the
// proof that the signature covers that machine. passOn first clears whatever the sender has put into those fields.
func (s *Service) passOn(ctx context.Context, to api.RunRecipient, order messages.RunOrder) api.RunReply {
	order.MachineProof = nil
	order.LabelChanges = nil
	order.Secrets = messages.SecretUpdate{}
	if order.Signed == "" {
		return s.send(ctx, to.ID, order)
	}

	secrets, release, err := s.loadSecrets(ctx, to.ID)
	if err != nil {
		return api.RunReply{NoAnswer: err.Error()}
	}
	defer release()

	order.MachineProof = to.Proof
	order.Secrets = secrets
	for _, change := range s.node.View().LabelChanges(to.ID) {
		order.LabelChanges = append(order.LabelChanges, change.Signed)
	}
	return s.send(ctx, to.ID, order)
}

// loadSecrets waits until maxSecretMemory has room, and returns a machine's secrets. Call release when they are sent.
func (s *Service) loadSecrets(ctx context.Context, id string) (_ messages.SecretUpdate, release func(), _ error) {
	// Their size is unknown until they are loaded. So reserve the maximum, and then release what is unused.
	if err := s.secretMemory.Acquire(ctx, secrets.MaxUpdate); err != nil {
		return messages.SecretUpdate{}, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout) // It may ask other voters for a value.
	defer cancel()
	update := s.cfg.Secrets(ctx, id)

	size := int64(update.Size())
	s.secretMemory.Release(secrets.MaxUpdate - size)
	return update, func() { s.secretMemory.Release(size) }, nil
}

// send asks one machine. It limits the reply, so that a hacked machine cannot spoil the answer for the others.
func (s *Service) send(ctx context.Context, id string, order messages.RunOrder) api.RunReply {
	ctx, cancel := context.WithTimeout(ctx, messages.MaxRunWait+answerTimeout+order.Secrets.TravelTime())
	defer cancel()
	result, err := api.OrderRun.Send(ctx, s.node, id, order)
	if err != nil {
		return api.RunReply{NoAnswer: api.ClipReason(err.Error())}
	}

	tooLarge := len(result.Output) > run.MaxOutput || len(result.Piece.Data) > run.StdoutPieceSize
	if tooLarge || !slices.Contains(messages.RunStates, result.State) {
		return api.RunReply{NoAnswer: api.ErrInvalidAnswer.Error()}
	}
	if order.Brief {
		result = result.Brief()
	}
	result.Reason = api.ClipReason(result.Reason)
	return api.RunReply{Result: result}
}

// Execute hands a command to package executor/run, which alone decides whether it may run on this machine.
func (s *Service) Execute(ctx context.Context, order messages.RunOrder) (messages.RunResult, error) {
	if why := s.node.RefusesWork(); why != "" && order.Signed != "" {
		return run.RefuseOrder(why), nil
	}

	request := s.cfg.Machine()
	request.Fleet = s.node.View().FleetID()
	request.Machine = s.node.ID()

	c, _, _ := signed.ReadCommand(order.Signed) // The executor explains an invalid command.
	if c.Folder == nil {
		return s.cfg.Executor.Command(ctx, order, request, nil)
	}
	return s.executeInFolder(ctx, order, request, *c.Folder)
}

// executeInFolder gives the executor a command with its folder. Once the executor has answered, the executor has its
// own copy of the folder or needs none. So this node's copy can be deleted.
func (s *Service) executeInFolder(
	ctx context.Context, order messages.RunOrder, request executor.Request, whole signed.Folder,
) (messages.RunResult, error) {
	source := s.folders.borrow(whole)
	if source == nil { // The command may have started earlier, which only the executor knows.
		return s.cfg.Executor.Command(ctx, order, request, nil)
	}
	archive, err := source.store.OpenFile(ctx, source.archive)
	var result messages.RunResult
	if err == nil {
		result, err = s.cfg.Executor.Command(ctx, order, request, archive.Reader())
	}
	s.folders.giveBack(source)

	if err == nil {
		// If the workstation has uploaded the folder to this node, keep it. Other machines may still need it from here.
		s.folders.discardUnlessUploaded(source.archive)
	}
	return result, err
}
