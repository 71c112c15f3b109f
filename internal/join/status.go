package join

import (
	"time"

	"pace-node/internal/api"
	"pace-node/internal/join/discovery"
	"pace-node/internal/join/formation"
	"pace-node/internal/transport"
)

// Status fills in the join request, the seeds, discovery and the peers.
func (f *Finder) Status(out *api.NodeStatus) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	out.Joining, out.Seeds, out.Discovery = f.requestStatus(), f.seedStatus(), f.discoveryStatus()
	out.Peers.Heard, out.Peers.Authenticated = f.exchange.Peers(now)
	out.Peers.ForeignFleets, out.Peers.ForeignClear = len(f.exchange.Foreign(now)), f.formation.ForeignClear(now)
}

func (f *Finder) requestStatus() *api.PendingJoin {
	target := f.m.Now().Target
	if target == nil {
		return nil
	}
	out := &api.PendingJoin{FleetID: target.FleetID, Leader: target.LeaderID, Endpoint: target.Endpoint}
	if r := f.request; r != nil {
		out.AskedMS, out.HeardMS = time.Since(r.began).Milliseconds(), api.MillisecondsSince(r.answered)
		if out.HeardMS != nil {
			out.Outcome, out.LeaderName = r.outcome.String(), r.leaderName
		}
	}
	return out
}

func (f *Finder) seedStatus() (out []api.SeedStatus) {
	for _, s := range f.formation.Seeds() {
		status := api.SeedStatus{Endpoint: s.Endpoint, Origin: s.Origin.String()}
		if err := f.health.seeds[s.Endpoint]; err != nil && s.Problem == formation.LogSeedFailed {
			status.Result, _ = explainFailure(s.Endpoint, "", err)
		} else if s.Problem != 0 {
			status.Result = s.Problem.String()
		}
		out = append(out, status)
	}
	if f.health.srv.Endpoint != "" {
		out = append(out, f.health.srv)
	}
	return out
}

func (f *Finder) discoveryStatus() api.DiscoveryStatus {
	out := api.DiscoveryStatus{On: f.port != nil, Interfaces: []api.InterfaceStatus{}}
	switch {
	case f.portErr != nil:
		out.OffReason = f.portErr.Error()
	case f.port == nil:
		out.OffReason = "--discovery is empty"
	default:
		out.Listener, out.Answering = f.port.ListenerAddr().String(), f.port.AnsweringAddr().String()
	}
	for _, c := range f.interfaces {
		status := api.InterfaceStatus{Name: c.Name, Used: c.Used}
		if c.Addr.IsValid() {
			status.Address = c.Addr.String()
		}
		if !c.Used {
			status.Why = c.Why
		}
		out.Interfaces = append(out.Interfaces, status)
	}
	return out
}

// Facts fills in what pacectl doctor needs to know about beacons.
func (f *Finder) Facts(out *api.NodeFacts) {
	f.mu.Lock()
	defer f.mu.Unlock()
	out.BeaconsSent = f.exchange.Count(discovery.CountBeaconsSent)
	out.BeaconsHeard = f.exchange.Count(discovery.CountBeaconsHeard)
	for _, h := range f.exchange.Heard(time.Now()) {
		out.Heard = append(out.Heard, api.BeaconSource{
			Address: h.From.String(), HeardMS: time.Since(h.LastBeacon).Milliseconds(), Proven: h.Proven,
		})
	}
}

// Measure sets the metrics of discovery and formation.
func (f *Finder) Measure(s *api.Snapshot) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, row := range discovery.Counters {
		s.Set(row.Metric, float64(f.exchange.Count(row.Counter)))
	}
	for _, row := range formation.Counters {
		s.Set(row.Metric, float64(f.formation.Count(row.Counter)))
	}
	peers, _ := f.exchange.Peers(time.Now())
	s.Set("pace_discovery_peers", float64(peers))
	s.Set("pace_discovery_foreign_fleets", float64(len(f.exchange.Foreign(time.Now()))))
	if sockets, ok := f.port.(interface {
		Stats() transport.DatagramStats
	}); ok {
		stats := sockets.Stats()
		s.Set("pace_discovery_send_errors_total", float64(stats.SendErrors))
		s.Set("pace_discovery_receive_errors_total", float64(stats.ReceiveErrors))
		s.Set("pace_discovery_receive_dropped_total", float64(stats.ReceiveDropped))
	}
}
