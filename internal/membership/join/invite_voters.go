package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"pace-node/internal/api"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/membership"
	"pace-node/internal/membership/invite"
	"pace-node/internal/transport"
)

// An invite names the fleet's voters at the time of its creation, say alder and birch. birch may have been removed or
// demoted since, and its old disk still has its key. So a new machine first asks both which of them are still voters.
// If alder says that birch is not, birch is disowned: it gets neither the invite's secret nor a join request.

// voterCheckTimeout limits how long a machine that does not answer can delay a join.
const voterCheckTimeout = formation.DialTimeout

// maxAskedKeys is how many keys askWhoVotes can ask about at once. A wire.MethodRedeem request has at most 1 KiB.
const maxAskedKeys = 15

var (
	errUnconfirmed   = errors.New("the invite's voters have not confirmed that this machine is still a voter")
	errLabelsPending = errors.New("the fleet has not accepted this machine's invite")
)

// voterCheck is what the machines at an invite's addresses say about each other.
type voterCheck struct {
	endpoints []string             // where to send the invite's secret
	disowned  []identity.PublicKey // the invite's keys that must get neither the secret nor a join request
}

func (c voterCheck) disowns(key identity.PublicKey) bool { return slices.Contains(c.disowned, key) }

// voterReply is one machine's answer to the question "which of these keys no longer belong to voters?".
type voterReply struct {
	endpoint  string
	key       identity.PublicKey // of the machine that has answered
	notVoters []identity.PublicKey
	err       error
}

// keysToConfirm returns the invite's distinct keys. If the invite names only one voter, it returns nil, because there
// is no other voter to ask about that one.
func keysToConfirm(inv *invite.Invite) []identity.PublicKey {
	if keys := inv.Keys(); len(keys) > 1 {
		return keys
	}
	return nil
}

// inviteEndpoints returns the addresses in the invite, and those at which discovery or a seed has found its voters.
func (f *Finder) inviteEndpoints(inv *invite.Invite) (distinct []string) {
	var endpoints []string
	for _, voter := range inv.Voters {
		endpoints = append(endpoints, voter.Endpoint)
	}
	// The target is the fleet that this machine is asking to join.
	if target := f.manager.Status().Target; target != nil && target.FleetID == inv.Fleet {
		endpoints = append(endpoints, target.Endpoint, target.Fallback)
	}
	for _, key := range keysToConfirm(inv) {
		voter, _ := f.manager.View().ByKey(key)
		discovered, _ := f.Lookup(cmp.Or(voter.ID, key.MachineID()))
		endpoints = append(endpoints, discovered.Fleet) // Fleet is the address of the voter's main port, or "".
	}

	for _, endpoint := range endpoints {
		if endpoint != "" && !slices.Contains(distinct, endpoint) {
			distinct = append(distinct, endpoint)
		}
	}
	return distinct
}

// checkVoters asks every reachable machine of the invite. After an error, all keys count as disowned.
func (f *Finder) checkVoters(ctx context.Context, inv *invite.Invite) (voterCheck, error) {
	endpoints := f.inviteEndpoints(inv)
	keys := keysToConfirm(inv)
	if keys == nil {
		return voterCheck{endpoints: endpoints}, nil
	}

	check, err := compareReplies(f.askAllWhoVotes(ctx, inv, endpoints, keys))
	if err != nil {
		return voterCheck{disowned: keys}, err
	}
	return check, nil
}

// checkOwnVoters is for a machine that had already joined when it got the invite. Say this machine follows birch, but
// alder from the invite says that birch is not a voter. checkOwnVoters then fails. This machine may have joined a node
// that runs from birch's old disk, and so has the same fleet id as the real fleet.
func (f *Finder) checkOwnVoters(ctx context.Context, inv *invite.Invite) error {
	status := f.manager.Status()
	var keys []identity.PublicKey
	for _, voter := range status.Replica.KnownVoters() {
		keys = append(keys, voter.Key)
	}

	for batch := range slices.Chunk(keys, maxAskedKeys) {
		for _, reply := range f.askAllWhoVotes(ctx, inv, f.inviteEndpoints(inv), batch) {
			if len(reply.notVoters) == 0 {
				continue
			}
			denied, _ := status.Fleet.ByKey(reply.notVoters[0])
			return api.Refuse(
				fmt.Sprintf("this machine had already joined, and counts %s as a voter, but the machine at %s "+
					"denies that. One of them may run from an old disk", status.NameOf(denied.ID), reply.endpoint),
				"Switch the old disk off. If this machine has joined it, run: pacectl leave --force. Then join again.")
		}
	}
	return nil
}

// askAllWhoVotes asks the invite's machines, in parallel, which of keys are no longer voters.
func (f *Finder) askAllWhoVotes(ctx context.Context, inv *invite.Invite, endpoints []string,
	keys []identity.PublicKey) []voterReply {
	replies := make([]voterReply, len(endpoints))
	var asking sync.WaitGroup
	for i, endpoint := range endpoints {
		asking.Go(func() { replies[i] = f.askWhoVotes(ctx, inv, endpoint, keys) })
	}
	asking.Wait()
	return replies
}

func (f *Finder) askWhoVotes(ctx context.Context, inv *invite.Invite, endpoint string,
	keys []identity.PublicKey) voterReply {
	ctx, cancel := context.WithTimeout(ctx, voterCheckTimeout)
	defer cancel()

	session, err := f.dialInviteVoter(ctx, inv, endpoint)
	if err != nil {
		return voterReply{endpoint: endpoint, err: err}
	}
	defer session.Close(nil)

	// With Voters and without a secret, this request does not use the invite. It only asks about those keys.
	request := wire.RedeemRequest{Fleet: inv.Fleet}
	for _, key := range keys {
		request.Voters = append(request.Voters, key.String())
	}
	answer, err := membership.CallJSON[wire.RedeemAnswer](ctx, session, wire.MethodRedeem, request)

	stillVotes := func(key identity.PublicKey) bool { return !slices.Contains(answer.NotVoters, key.String()) }
	notVoters := slices.DeleteFunc(slices.Clone(keys), stillVotes)
	return voterReply{endpoint: endpoint, key: session.Peer(), notVoters: notVoters, err: err}
}

// compareReplies decides which of the invite's machines to trust.
//
// Say alder denies that birch is a voter. If birch agrees, or does not answer, birch is only left out. If birch claims
// to be a voter, compareReplies fails, because a new machine cannot tell which of the two is honest.
// It also fails, with the first problem that it met, if no voter is left.
func compareReplies(replies []voterReply) (check voterCheck, failure error) {
	var answered []voterReply
	for _, reply := range replies {
		switch {
		case errors.Is(reply.err, errCopy): // This machine has the key of a running voter, so it must not join at all.
			return check, reply.err
		case reply.err != nil:
			failure = cmp.Or(failure, voterError(reply.endpoint, reply.err))
		default:
			answered = append(answered, reply)
			check.disowned = append(check.disowned, reply.notVoters...)
		}
	}

	for _, claimant := range answered {
		if slices.Contains(claimant.notVoters, claimant.key) {
			failure = cmp.Or(failure, fmt.Errorf("the machine at %s is no longer a voter", claimant.endpoint))
			continue
		}

		denies := func(other voterReply) bool { return slices.Contains(other.notVoters, claimant.key) }
		if at := slices.IndexFunc(answered, denies); at >= 0 {
			return check, fmt.Errorf("the machine at %s claims to be a voter, but the one at %s denies that. "+
				"One of them may run from an old disk. Switch that one off, or use a new invite",
				claimant.endpoint, answered[at].endpoint)
		}
		check.endpoints = append(check.endpoints, claimant.endpoint)
	}

	if len(check.endpoints) == 0 {
		return check, failure
	}
	return check, nil
}

// voterError explains a failed request. Unless the voter itself has answered, the invite's address may be the cause.
func voterError(endpoint string, err error) error {
	why := ExplainDial(endpoint, err)
	if _, answered := errors.AsType[*wire.Error](err); !answered {
		why += ". If this machine needs another address, as with NAT, get a new invite from a voter: " +
			"sudo pacectl invite --address=HOST"
	}
	return fmt.Errorf("voter at %s: %s", endpoint, why)
}

// dialInviteVoter connects to endpoint, and fails unless the machine there proves a key of the invite.
// It returns errCopy if that machine has this machine's own key, as when both were made from one disk image.
func (f *Finder) dialInviteVoter(ctx context.Context, inv *invite.Invite, endpoint string) (*transport.Session, error) {
	session, err := f.dial(ctx, endpoint)
	switch {
	case err != nil:
		return nil, err
	case !inv.Pin().HasKey(session.Peer()):
		err = errors.New("the machine at that address has a key that is not in the invite. " +
			"If the fleet's voters have changed, join with a new invite")
	case f.probeForCopy(ctx, session):
		err = errCopy
	default:
		return session, nil
	}

	session.Close(nil)
	return nil, err
}

// checkConfirmed fails if this machine's invite forbids a join request to the machine with key.
func (f *Finder) checkConfirmed(key identity.PublicKey) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.invite.checkRequest(key)
}
