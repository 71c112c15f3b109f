package rollout

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/rollout/bundle"
	"pace-node/internal/wire"
)

// downloadRetries lets a download fail for about a minute before the turn fails.
const downloadRetries = 8

// order is the request of wire.VerbBundleOrder, which only the leader may send.
type order struct {
	Op      string       `json:"op"` // probe, copy, apply or output
	Bundle  fleet.Bundle `json:"bundle,omitzero"`
	Turn    string       `json:"turn,omitempty"` // unique across fleets and recoveries
	Upgrade string       `json:"upgrade,omitempty"`
}

// reply answers an order.
type reply struct {
	Unable string `json:"unable,omitempty"` // probe: why the machine accepts no bundle
	Error  string `json:"error,omitempty"`  // apply: why the turn failed
	Broken bool   `json:"broken,omitempty"` // apply: there is no earlier bundle, or going back to it failed
	Output string `json:"output,omitempty"` // output: the end of what the latest apply printed
}

// job is an apply order. It outlives its request, because apply may cut the connection.
type job struct {
	order
	done chan reply
}

// ServeOrder answers wire.VerbBundleOrder.
func (s *Service) ServeOrder(ctx context.Context, payload []byte) ([]byte, error) {
	o, err := wire.DecodeDocument[order](payload)
	if err != nil {
		return nil, err
	}
	r, err := s.execute(ctx, o)
	if err != nil {
		return nil, err
	}
	return json.Marshal(r)
}

// execute carries out an order. An error means that there is no result yet, so the leader asks again.
func (s *Service) execute(ctx context.Context, o order) (reply, error) {
	switch o.Op {
	case "probe":
		why := s.unable()
		s.toldUnable.Store(why != "")
		return reply{Unable: why}, nil
	case "copy":
		return reply{}, s.download(ctx, o.Bundle)
	case "output":
		status, err := s.runner.Status(ctx)
		if status.Fleet != s.node.View().FleetID() { // A former fleet's output is not for this one.
			return reply{}, err
		}
		return reply{Output: status.Output}, err
	case "apply":
		return s.submit(ctx, job{o, make(chan reply, 1)})
	}
	return reply{}, fmt.Errorf("unknown order %q", wire.Printable(o.Op))
}

func (s *Service) submit(ctx context.Context, j job) (reply, error) {
	select {
	case s.jobs <- j:
	case <-ctx.Done():
		return reply{}, ctx.Err()
	}
	select {
	case r := <-j.done:
		return r, nil
	case <-ctx.Done():
		return reply{}, ctx.Err()
	}
}

// unable returns why this machine accepts no bundle, or "".
func (s *Service) unable() string {
	switch keys, err := s.cfg.Home.Keys(); {
	case err != nil:
		return "cannot read the trusted keys: " + err.Error()
	case len(keys) == 0:
		return "it trusts no key. On that machine, run: sudo pacectl trust FILE.pub"
	}
	return s.node.RefusesWork()
}

// Able reports whether this machine accepts bundles. It reads a file.
func (s *Service) Able() bool { return s.unable() == "" }

// BecameAble reports whether this machine accepts bundles now, although it told the leader otherwise.
// The node should then announce itself. BecameAble may read a file.
func (s *Service) BecameAble() bool { return s.toldUnable.Load() && s.Able() }

func (s *Service) runJobs(ctx context.Context) {
	// A run that restarted this node must be confirmed, or it is undone.
	if _, err := s.runner.Finish(ctx, s.reachVoter, func(bundle.Status) {}); err != nil {
		s.cfg.Logger.Debug("Cannot resume the latest bundle", "error", err)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case j := <-s.jobs:
			r := s.apply(ctx, j.order)
			if ctx.Err() != nil {
				return // Stopping is not a result. The leader asks again after the restart.
			}
			if name := "Configuration " + bundle.Version(j.Bundle.Serial); r.Error != "" {
				s.cfg.Logger.Warn(name+" failed: "+r.Error, "event", "bundle-failed")
			} else {
				s.cfg.Logger.Info(name+" applied", "event", "bundle-applied")
			}
			j.done <- r
		}
	}
}

// apply runs a turn, unless it has run already, and returns its result.
func (s *Service) apply(ctx context.Context, o order) reply {
	status, err := s.runner.Finish(ctx, s.reachVoter, func(bundle.Status) {})
	if err != nil || status.Attempt != o.Turn {
		if err = s.start(ctx, o); err == nil {
			status, err = s.runner.Finish(ctx, s.reachVoter, func(bundle.Status) {})
		}
	}
	switch {
	case err != nil:
		return reply{Error: err.Error()}
	case status.Phase != bundle.Applied:
		cause := cmp.Or(status.Error, "apply did not finish")
		if status.Current != 0 && status.Current != status.Serial {
			cause += " (went back to " + bundle.Version(status.Current) + ")"
		}
		return reply{Error: cause, Broken: status.Current == 0}
	}
	return reply{}
}

func (s *Service) start(ctx context.Context, o order) error {
	if why := s.unable(); why != "" {
		return errors.New(why)
	}
	err := s.download(ctx, o.Bundle)
	for i := 0; err != nil && i < downloadRetries && limit.Sleep(ctx, backoff(i)); i++ {
		err = s.download(ctx, o.Bundle)
	}
	if err != nil {
		return err
	}
	file, err := s.store.open(o.Bundle)
	if err != nil {
		return err
	}
	defer file.Close()
	request := s.cfg.Machine()
	request.Fleet, request.Attempt, request.Upgrade = s.node.View().FleetID(), o.Turn, o.Upgrade
	return s.runner.Start(ctx, request, file)
}

// reachVoter succeeds if another voter answers a new request, or if this machine leads as the only voter.
func (s *Service) reachVoter(ctx context.Context, _ uint8) error {
	if s.node.LeaderID() == s.node.ID() && s.node.View().CountRole(fleet.RoleVoter) == 1 {
		return nil
	}
	for _, voter := range s.otherVoters() {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		_, err := s.call(ctx, voter, wire.VerbStatus, wire.StatusRequest{What: "roster"})
		cancel()
		if err == nil {
			return nil
		}
	}
	return errors.New("no voter answers")
}
