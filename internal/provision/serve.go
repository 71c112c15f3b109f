package provision

// This file runs this voter's own helper, for itself as the leader, or on the leader's order.

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/provision/certs"
	"pace-node/internal/provision/helper"
	"pace-node/internal/util/async"
)

// catchUpTimeout is how long a voter waits for the leader's latest change of a machine.
const catchUpTimeout = 5 * time.Second

var errOtherMachine = api.Busy("it knows the machine with another name, other labels or another row", "")

// readOwn reads this node's helper again, and passes on any news. It fails unless that helper can be used.
func (s *Service) readOwn(ctx context.Context) (version string, _ error) {
	version, isNew, err := s.helpers.readOwn(ctx)
	if isNew {
		s.Changed()
		s.cfg.Announce()
	}
	return version, err
}

// runOwn is the only way to run this node's helper, so --provision-workers limits all runs together: jobs, dry runs,
// another leader's orders, and what is left of an earlier term.
//
// It calls readInput only once it may run, because a label may be removed during the wait.
// It reads the version first, so an edit during the run leaves the machine outdated.
func (s *Service) runOwn(ctx context.Context, readInput func() ([]byte, error)) (answer sourcedAnswer, _ error) {
	release, ok := s.ownRuns.acquire(ctx)
	if !ok {
		return answer, ctx.Err()
	}
	defer release()
	input, err := readInput()
	if err != nil {
		return answer, err
	}

	version, err := s.readOwn(ctx)
	if err != nil { // The health checks report that, and the queue waits.
		return answer, errNoVoter
	}
	answer.from = fleet.Helper{Voter: s.node.ID(), Version: version}
	answer.program = s.helpers.own.HasProgram()
	answer.Answer, err = s.helpers.own.Run(ctx, input)
	return answer, err
}

// ReadHelperVersion implements api.HelperOrders.
func (s *Service) ReadHelperVersion(ctx context.Context, _ api.None) (api.HelperVersion, error) {
	if err := s.checkIsVoter(); err != nil {
		return api.HelperVersion{}, err
	}
	version, err := s.readOwn(ctx)
	if err != nil {
		return api.HelperVersion{}, api.Refuse(err.Error(), "")
	}
	return api.HelperVersion{Version: version, Outline: s.helpers.Own().Digests.Outline()}, nil
}

// RunHelper implements api.HelperOrders. This voter's --provision-workers and --provision-deny hold, whoever leads.
func (s *Service) RunHelper(ctx context.Context, r api.HelperRequest) (api.HelperReply, error) {
	if err := s.checkIsVoter(); err != nil {
		return api.HelperReply{}, err
	}
	if err := checkCSR(r.CSR, r.ID, s.cfg.Options.Deny); err != nil {
		return api.HelperReply{Error: "its certificate request cannot be used: " + err.Error()}, nil
	}

	answer, err := s.runOwn(ctx, func() ([]byte, error) { return s.awaitInput(ctx, r) })
	if err == nil {
		err = s.checkNames(answer.Answer)
	}
	reply := api.HelperReply{Version: answer.from.Version, Program: answer.program}
	switch failure, isFailure := errors.AsType[*helper.Error](err); {
	case err == nil:
		reply.Answer = encode(answer.Answer)
	case errors.Is(err, errOtherMachine):
		return api.HelperReply{}, err
	case errors.Is(err, errNoVoter) || ctx.Err() != nil: // This node may be stopping. The leader tries again.
		return api.HelperReply{}, errNoVoter
	case isFailure:
		reply.Error, reply.Reason, reply.Stderr = err.Error(), failure.Reason, failure.Stderr
	default:
		reply.Error = err.Error()
	}
	return reply, nil
}

// checkIsVoter keeps a demoted machine's helper from running. The error allows a retry, because of a promotion.
func (s *Service) checkIsVoter() error {
	if !isVoter(s.node.View(), s.node.ID()) {
		return api.Busy("it is not a voter", "")
	}
	return nil
}

// checkNames applies this voter's --provision-deny to an answer. The leader checks the rest of the certificate.
func (s *Service) checkNames(answer *helper.Answer) error {
	chain := certs.Find(answer.Certificate)
	if len(chain) == 0 || answer.Defer || answer.Shutdown {
		return nil
	}
	if err := checkDenied(namesOf(chain[0]), s.cfg.Options.Deny); err != nil {
		return fmt.Errorf("the helper's certificate cannot be used: %w", err)
	}
	return nil
}

// awaitInput returns the helper's input, once this voter knows the machine as the leader does.
func (s *Service) awaitInput(ctx context.Context, r api.HelperRequest) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	for {
		view := s.node.View()
		m, isMember := view.Member(r.ID)
		if isMember && m.Name == r.Name && m.InputChanged() == r.Relabeled && !m.Awaited {
			return inputFor(view, &m, r), nil
		}
		// Once this voter has caught up, a difference means that the machine has changed since. Its job starts over.
		if view.Revision() >= r.Revision || !async.Sleep(ctx, 5*time.Millisecond) {
			return nil, errOtherMachine
		}
	}
}

// inputFor returns the helper's input for m.
func inputFor(view *fleet.View, m *fleet.Member, r api.HelperRequest) []byte {
	machine := helper.Machine{
		Attempt:   r.Attempts + 1,
		LastError: r.LastError,
		BootID:    r.BootID,
		FleetID:   view.FleetID(),
		Platform:  m.Platform,
		Name:      m.Name,
		Labels:    map[string]string{},
		Row:       m.Row.DecodeValues(),
	}
	maps.Copy(machine.Labels, m.Labels)
	if r.FirstSeen != 0 {
		machine.FirstSeen = time.Unix(r.FirstSeen, 0).UTC().Format(time.RFC3339)
	}

	return encode(helper.Input{
		Identity:      m.ID,
		CSR:           r.CSR,
		Ed25519PubKey: helper.PubKey{PublicKey: hex.EncodeToString(m.Key[:])},
		Inventory:     string(r.Inventory),
		Pace:          machine,
	})
}
