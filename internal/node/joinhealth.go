package node

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/formation"
	"pace-node/internal/wire"
)

const (
	// joinFailingAfter hides failures that an election or a redirect explains.
	joinFailingAfter = 5 * time.Second
	// joinFailureExpiry is longer than the longest pause between two join attempts.
	joinFailureExpiry = 2 * time.Minute
)

// joinFailures is a run of join attempts without a signed answer. The zero value means no failure.
type joinFailures struct{ first, last time.Time }

// joinFailed records why a join attempt at endpoint failed.
func (n *Node) joinFailed(now time.Time, endpoint string, err error) {
	run := &n.checks.join
	if run.first.IsZero() {
		run.first = now
	}
	run.last = now
	if now.Sub(run.first) >= joinFailingAfter {
		why, remedy := explainFailure(endpoint, n.asking.peer, err)
		n.board.RaiseWith("join-failing", "Cannot join the fleet at "+api.Word(endpoint)+": "+why, remedy)
	}
}

func (n *Node) clearJoinFailures() {
	n.checks.join = joinFailures{}
	n.board.Clear("join-failing")
}

// checkJoin clears the failures of a machine that has stopped trying.
func (n *Node) checkJoin(now time.Time) {
	if n.inFleet() || now.Sub(n.checks.join.last) > joinFailureExpiry {
		n.clearJoinFailures()
	}
}

// seedTried records the result of dialing endpoint, if it is a seed. It forgets endpoints that are no longer seeds.
func (n *Node) seedTried(endpoint string, err error) {
	results := map[string]error{}
	for _, s := range n.form.Seeds() {
		if s.Endpoint == endpoint {
			results[endpoint] = err
		} else if last, tried := n.checks.seeds[s.Endpoint]; tried {
			results[s.Endpoint] = last
		}
	}
	n.checks.seeds = results
}

// checkSeeds warns while this machine looks for a fleet and none of its typed or DNS seeds answers.
func (n *Node) checkSeeds() {
	failed, answered := "", false
	for _, s := range n.form.Seeds() {
		err, tried := n.checks.seeds[s.Endpoint]
		answered = answered || tried && err == nil
		if err != nil && s.Origin != formation.OriginRemembered {
			failed = cmp.Or(failed, s.Endpoint)
		}
	}
	if own := n.form.Own(); failed == "" || answered || own.State() == wire.StateEstablished {
		n.board.Clear("seed-failing")
		return
	}
	why, remedy := explainFailure(failed, "", n.checks.seeds[failed])
	n.board.RaiseWith("seed-failing", "Cannot reach the seed "+api.Word(failed)+": "+why, remedy)
}

// explainFailure returns the likely cause of a failed request to endpoint, and what to run next.
// name is the name that the other machine gave itself, or "".
func explainFailure(endpoint, name string, err error) (why, remedy string) {
	host, port, _ := net.SplitHostPort(endpoint)
	if !api.Pasteable(name) {
		name = host
	}
	there := "On " + api.Word(name) + ": "
	var (
		refusal *wire.Error
		lookup  *net.DNSError
		call    *net.OpError
		network net.Error
	)
	switch {
	case errors.As(err, &refusal):
		return explainRefusal(refusal, there)
	case errors.As(err, &lookup) && lookup.IsNotFound:
		return "name not found", api.Command("nslookup {host}", host)
	case lookup != nil:
		return "name not found, because DNS does not answer", api.Command("nslookup {host}", host)
	case errors.As(err, &call) && call.Op == "dial" && call.Timeout():
		return "TCP port " + port + " is blocked, or the machine is off", there + "sudo pacectl doctor"
	case call != nil && call.Op == "dial":
		return fmt.Sprintf("TCP port %s is unreachable (%v)", port, rootCause(err)), there + "sudo pacectl doctor"
	case errors.As(err, &network) && network.Timeout():
		// TCP connects with small packets. The TLS handshake sends the first large ones.
		return "the connection opens, then stalls. If large packets are lost, lower the MTU",
			api.Command(api.PingLarge, host)
	}
	return rootCause(err).Error(), api.Command("pacectl doctor {host}", endpoint)
}

// explainRefusal never passes on the refusal's hint: a stranger must not choose a command to paste.
func explainRefusal(refusal *wire.Error, there string) (why, remedy string) {
	switch refusal.Code {
	case wire.CodeNotLeader:
		if wire.ValidEndpoint(refusal.Text) {
			return "no leader answers at " + api.Word(refusal.Text),
				api.Command("pacectl doctor {host}", refusal.Text)
		}
		return "it has no leader", there + "pacectl status"
	case wire.CodeSourceFull:
		return "it has reached its limit of join requests from this network", there + "pacectl approve"
	case wire.CodeWaitingListFull:
		return "it has reached its limit of join requests", there + "pacectl approve"
	}
	return fmt.Sprintf("it answers %.200q", cmp.Or(refusal.Text, refusal.Code.String())), there + "pacectl status"
}

// rootCause returns the innermost error, without the calls and addresses that wrap it.
func rootCause(err error) error {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err
}
