package rollout

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/provision/queue"
	"pace-node/internal/rollout/bundle"
)

// PushTimeout bounds an upload. Its last request waits for the voters to copy the file.
const PushTimeout = 10 * time.Minute

// PushRequest is the request of wire.VerbPush: one part of a bundle. The last part starts the rollout.
type PushRequest struct {
	Bundle fleet.Bundle `json:"bundle"`
	Offset int64        `json:"offset"`
	Part   []byte       `json:"part"`
	Canary string       `json:"canary,omitempty"` // a machine's id or LABEL=VALUE
}

// PushRequests splits a bundle file into the requests that push it, in order.
func PushRequests(file []byte, canary string) (requests []PushRequest) {
	b := Identify(file)
	for part := range slices.Chunk(file, PartSize) {
		requests = append(requests, PushRequest{b, int64(len(requests)) * PartSize, part, canary})
	}
	return requests
}

// Push handles one request on the leader. by is the acting key, for the audit log.
func (s *Service) Push(ctx context.Context, r PushRequest, by string) error {
	b := r.Bundle
	s.keepNeeded()
	if err := s.store.writePart(b, r.Offset, r.Part); err != nil || r.Offset+int64(len(r.Part)) < b.Size {
		return err
	}
	header, err := s.inspect(b)
	if err != nil {
		return err
	}
	b.Serial = header.Serial
	name := bundle.Version(b.Serial) + " signed by " + header.Key
	push := fleet.Push(b, name, r.Canary, by, time.Now().Unix())
	if trial := s.node.View().Try(push); trial.Err != "" {
		return api.Refuse(trial.Err, trial.Hint)
	}
	if err := s.replicate(ctx, b); err != nil {
		return api.Refuse("cannot copy the bundle to a majority of the voters: "+err.Error(), "pacectl status")
	}
	if !s.store.has(b) { // Another push has replaced it.
		return errInterrupted
	}
	return s.node.Propose(ctx, push)
}

// inspect catches an operator's mistakes early. Security does not depend on it: each machine verifies for itself.
func (s *Service) inspect(b fleet.Bundle) (bundle.Header, error) {
	f, err := s.store.open(b)
	if err != nil {
		return bundle.Header{}, err
	}
	defer f.Close()
	r := bufio.NewReader(f)
	h, err := bundle.ReadHeader(r)
	switch {
	case err != nil:
		return h, err
	case h.Fleet != s.node.View().FleetID():
		return h, api.Refuse("the bundle is signed for another fleet", "Push its folder to this fleet.")
	case h.Serial > time.Now().Unix()+fleet.MaxSerialAhead:
		return h, api.Refuse("the bundle was signed in the future", "Check the clocks of this machine and the leader.")
	}
	return h, h.CopyArchive(io.Discard, r)
}

// replicate returns when a majority of the voters has b, so that any later leader can reach a copy.
func (s *Service) replicate(ctx context.Context, b fleet.Bundle) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(ctx, PushTimeout)
	defer cancel()
	voters := s.node.View().Voters()
	results := make(chan error, len(voters))
	for _, m := range voters {
		wg.Go(func() {
			_, err := s.order(ctx, m.ID, order{Op: "copy", Bundle: b})
			if err != nil {
				err = fmt.Errorf("%s: %w", cmp.Or(m.Name, m.ID), err)
			}
			results <- err
		})
	}
	var failure error
	copies := 0
	for range voters {
		if err := <-results; err != nil {
			failure = err
		} else if copies++; copies > len(voters)/2 {
			return nil
		}
	}
	return failure
}

// Reapply requests another turn for m, on the leader. It fails if the machine would not get one.
func (s *Service) Reapply(ctx context.Context, m fleet.Member, upgrade string) error {
	v, d, name := s.node.View(), m.Deployment, cmp.Or(m.Name, m.ID)
	d.Again = true
	switch r := v.Rollout(); {
	case r == nil:
		return api.Refuse("no bundle was pushed", "To push one, run: pacectl push FOLDER")
	case d.Held:
		return api.Refuse(name+" is held", "To release it, run: pacectl rollout release "+m.ID)
	case v.Bool(fleet.SettingProvisionPaused), r.Stopped != "" && queue.BundleFor(r, d).Serial == 0:
		return api.Refuse("the rollout is paused", "To resume it, run: pacectl rollout resume")
	}
	s.Announced(m.ID)
	return s.node.Propose(ctx, fleet.Reapply(m.ID, upgrade))
}

// Upgrade has a machine apply the bundle with $PACE_UPGRADE set. Call it on the leader for as long as the machine
// runs another version. requested is false while an earlier request waits. It fails if that request had no effect.
func (s *Service) Upgrade(ctx context.Context, id, version string) (requested bool, err error) {
	m, _ := s.node.View().Member(id)
	switch d := m.Deployment; {
	case d.Unable != "":
		return false, errors.New(d.Unable)
	case d.Upgrade != version:
		return true, s.Reapply(ctx, m, version)
	case d.Again || d.Turn != 0:
		return false, nil
	default:
		return false, errors.New(cmp.Or(d.Error, "the bundle's apply did not install the version in $PACE_UPGRADE"))
	}
}

// Output returns the end of what a machine's latest apply printed, or "" if the machine does not answer.
// Only the leader can ask other machines. The text is not escaped.
func (s *Service) Output(ctx context.Context, id string) string {
	const timeout, maxOutput = 1500 * time.Millisecond, 16 << 10
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, _ := s.order(ctx, id, order{Op: "output"})
	return r.Output[max(0, len(r.Output)-maxOutput):]
}
