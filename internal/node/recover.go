package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/consensus"
	"pace-node/internal/fleet"
	"pace-node/internal/follow"
	"pace-node/internal/formation"
	"pace-node/internal/statedir"
	"pace-node/internal/wire"
)

// recoverTimeout bounds the verb: a store of some megabytes is copied, and one entry is written.
const recoverTimeout = 30 * time.Second

// recoverPoints are the crash points of a recovered store on its way into its place.
var recoverPoints = []string{
	"node.recover.built.before", "node.recover.built.after", "node.recover.away.before", "node.recover.away.after",
	"node.recover.place.before", "node.recover.place.renamed", "node.recover.place.after",
}

// buildingMark ends the name of a recovered store that is not whole yet.
const buildingMark = ".new"

// takeStores brings the stores to what the record says, whatever a crash has left of that, and returns the record as it is
// then: what another epoch's acceptance left is put away, a recovered store is built and put in its place, and stores of
// other fleets are archived.
func (n *Node) takeStores(rec statedir.Record) (statedir.Record, error) {
	if rec.PutAway {
		to, err := n.dir.Archive(rec.Cluster, statedir.ConsensusDir, statedir.FollowDir)
		if err != nil {
			return rec, fmt.Errorf("cannot archive the data from before the recovery: %w", err)
		}
		n.log.Info("Archived the old data before following the recovered fleet", "fleet", rec.Cluster, "to", to)
		rec.PutAway = false
		if err := n.dir.Save(rec); err != nil {
			return rec, err
		}
	}
	if rec.Recovery != nil {
		if err := n.placeRecovered(rec); err != nil {
			return rec, err
		}
	}
	return rec, n.archiveOthers(rec)
}

// placeRecovered builds the store of a recovery, puts the old ones away, and puts it in their place. Each step is passed
// over where it was done before a crash.
func (n *Node) placeRecovered(rec statedir.Record) error {
	at := func(name string) string { return filepath.Join(n.dir.Path(), name) }
	have, err := consensus.RecoveredEpoch(at(statedir.ConsensusDir))
	if err != nil {
		return err
	}
	if have == rec.Recovery.Epoch {
		return nil
	}
	built := at(statedir.RecoveredDir)
	if _, err := os.Lstat(built); errors.Is(err, fs.ErrNotExist) {
		if err := n.buildRecovered(rec, built); err != nil {
			return err
		}
	} else if err != nil {
		return err
	}
	n.point("node.recover.away.before")
	to, err := n.dir.Archive(rec.Cluster, statedir.ConsensusDir, statedir.FollowDir)
	if err != nil {
		return fmt.Errorf("cannot archive the data from before the recovery: %w", err)
	}
	n.log.Info("Archived the old data before recovering the fleet", "fleet", rec.Cluster, "to", to)
	n.point("node.recover.away.after")
	n.point("node.recover.place.before")
	if err := os.Rename(built, at(statedir.ConsensusDir)); err != nil {
		return fmt.Errorf("cannot install the recovered data: %w", err)
	}
	n.point("node.recover.place.renamed")
	if err := statedir.SyncFolder(n.dir.Path()); err != nil {
		return fmt.Errorf("cannot install the recovered data: %w", err)
	}
	n.point("node.recover.place.after")
	return nil
}

// buildRecovered builds the store under another name and gives it its own when it is whole.
func (n *Node) buildRecovered(rec statedir.Record, built string) error {
	fresh := built + buildingMark
	if err := os.RemoveAll(fresh); err != nil { // what a crash left of one
		return fmt.Errorf("build the recovered store: %w", err)
	}
	b := consensus.Build{Dir: fresh, NodeID: n.id, Cluster: rec.Cluster, Epoch: rec.Recovery.Epoch, Logger: n.log, NoSync: n.cfg.NoSync, Point: n.point}
	n.point("node.recover.built.before")
	switch rec.Recovery.From {
	case statedir.FromLearner:
		snapshot, err := follow.State(filepath.Join(n.dir.Path(), statedir.FollowDir))
		if err != nil {
			return err
		}
		if snapshot == nil {
			return fmt.Errorf("%w: %s has no state to recover the fleet from; restore that folder from a backup",
				follow.ErrDamaged, filepath.Join(n.dir.Path(), statedir.FollowDir))
		}
		if err := b.FromState(snapshot); err != nil {
			return err
		}
	case statedir.FromVoter:
		if err := b.FromStore(filepath.Join(n.dir.Path(), statedir.ConsensusDir)); err != nil {
			return err
		}
	default: // a restored one comes with its store
		return fmt.Errorf("%w: %s is missing after a restore; run pacectl restore again", consensus.ErrDamaged, built)
	}
	if err := os.Rename(fresh, built); err != nil {
		return fmt.Errorf("build the recovered store: %w", err)
	}
	if err := statedir.SyncFolder(n.dir.Path()); err != nil {
		return fmt.Errorf("build the recovered store: %w", err)
	}
	n.point("node.recover.built.after")
	return nil
}

// recoveryRefusal is one row of what stands against a recovery, asked in order.
type recoveryRefusal struct {
	Name string
	Bad  func(f recoveryFacts) bool
	Say  func(f recoveryFacts) (text, hint string)
}

// recoveryFacts are what a recovery is judged by.
type recoveryFacts struct {
	mode    formation.Mode
	moving  bool
	held    bool          // the applied state holds this machine under its own id and key
	applied bool          // there is an applied state
	frozen  bool          // the fleet writes a later format than this version reads
	leads   bool          // this machine leads
	leader  string        // who leads, "" where nobody does
	silent  time.Duration // since a leader was heard
	voters  int
	heard   int // of them, this one included
}

const hintFleet = "To see which voters are online, run: pacectl machines"

// recoveryRefusals is the table: a fleet that has a leader, or voters enough for one, is not in need of it, and recovering
// would make two fleets of one.
var recoveryRefusals = []recoveryRefusal{
	{"moving", func(f recoveryFacts) bool { return f.moving },
		func(recoveryFacts) (string, string) {
			return "this machine is changing its role or fleet", "Try again in a few seconds."
		}},
	{"no fleet", func(f recoveryFacts) bool { return f.mode == formation.Solitary || f.mode == formation.Pending },
		func(recoveryFacts) (string, string) {
			return "this machine is alone, so there is nothing to recover", "For details, run: pacectl status"
		}},
	{"no state", func(f recoveryFacts) bool { return !f.applied },
		func(recoveryFacts) (string, string) {
			return "this machine has not received the fleet's state yet, so there is nothing to recover from",
				"Run this on another machine of the fleet."
		}},
	{"not a member", func(f recoveryFacts) bool { return !f.held },
		func(recoveryFacts) (string, string) {
			return "this machine is not a member in its own copy of the fleet's state",
				"Run this on another machine of the fleet."
		}},
	{"later format", func(f recoveryFacts) bool { return f.frozen },
		func(recoveryFacts) (string, string) {
			return "the fleet uses a newer data format, so this machine's copy is incomplete",
				"Upgrade this machine first."
		}},
	{"leads", func(f recoveryFacts) bool { return f.leads },
		func(recoveryFacts) (string, string) {
			return "this machine leads the fleet: there is nothing to recover",
				"To remove a lost machine, run: pacectl remove MACHINE"
		}},
	{"has a leader", func(f recoveryFacts) bool { return f.leader != "" && f.silent < follow.SilenceLimit },
		func(f recoveryFacts) (string, string) {
			return fmt.Sprintf("the fleet has a leader, %s, last seen %s ago; recovering would split the fleet",
					api.Word(f.leader), f.silent.Truncate(time.Second)),
				"If the leader is lost, try again in " + follow.SilenceLimit.String()
		}},
	{"has a quorum", func(f recoveryFacts) bool { return f.heard > f.voters/2 },
		func(f recoveryFacts) (string, string) {
			return fmt.Sprintf("%d of the fleet's %d voters are online, enough to elect a leader; recovering "+
					"would split the fleet", f.heard, f.voters),
				"Wait a few seconds. " + hintFleet
		}},
}

// connectedVoters counts the voters that could elect a leader, including this machine. A voter that left by force
// keeps its key and still accepts sessions, so it must not count. Do not call it on the event loop.
func (n *Node) connectedVoters(ctx context.Context) (count int) {
	ctx, cancel := context.WithTimeout(ctx, seatAskTimeout)
	defer cancel()
	for _, m := range n.view.Load().Voters() {
		if m.ID == n.id {
			if n.Mode() == formation.Voter {
				count++
			}
		} else if s := n.hub.ByKey(m.Key); s != nil && !errors.Is(n.ourWord(ctx, s), errOthersWord) {
			count++
		}
	}
	return count
}

// recoverable reports what stands against a recovery here, nil for nothing. The loop's.
func (n *Node) recoverable(connectedVoters int) *wire.Error {
	own, b, v := n.form.Own(), n.body, n.view.Load()
	f := recoveryFacts{mode: own.Mode, moving: b == nil || n.inMove, applied: v.Cluster() == own.Cluster && v.Cluster() != "", voters: len(v.Voters()), silent: n.leaderSilent()}
	f.held = v.Holds(n.id, n.key.Public())
	if !f.moving {
		f.leads, f.leader = b.leads(), v.NameOf(n.leader().id)
		if b.learner != nil {
			f.frozen = b.learner.Status().Frozen
		} else {
			f.frozen = errors.Is(b.cons.Err(), consensus.ErrFormatNewer)
		}
	}
	f.heard = connectedVoters
	for i := range recoveryRefusals {
		if r := &recoveryRefusals[i]; r.Bad(f) {
			text, hint := r.Say(f)
			return wire.NewError(wire.CodeRefusedByRule, text, hint)
		}
	}
	return nil
}

// recoveryPreview says what a recovery would do here, and what it may lose.
func (n *Node) recoveryPreview(ctx context.Context) (api.RecoverPreview, error) {
	out := api.RecoverPreview{V: api.DocumentVersion, View: n.pictured(), Lost: []string{}}
	v := n.view.Load()
	out.Cluster, out.Epoch, out.Members = v.Cluster(), v.Epoch()+1, v.Len()
	var refused *wire.Error
	connected := n.connectedVoters(ctx)
	err := n.ask(ctx, func(now time.Time) {
		refused = n.recoverable(connected)
		for _, m := range v.Voters() {
			s := api.Machine{ID: m.ID, Name: m.Name, Endpoint: m.Endpoints.FC}
			if m.ID == n.id {
				continue
			}
			row := api.RecoverVoter{Machine: s}
			if at := n.heardOf(now, m); !at.IsZero() {
				ms := now.Sub(at).Milliseconds()
				row.HeardMS = &ms
			}
			out.Voters = append(out.Voters, row)
		}
		out.Lost = append(out.Lost, n.recoveredAlready()...)
	})
	if err != nil {
		return out, err
	}
	if refused != nil {
		return out, refused
	}
	out.Lost = append(out.Lost,
		fmt.Sprintf("any change after revision %d, the last one that this machine received", v.Revision()))
	if n.Mode() == formation.Learner {
		out.Lost = append(out.Lost,
			"data that only voters keep: the history, advance approvals and each machine's configuration status")
	} else {
		out.Lost = append(out.Lost, "none of this voter's data; changes that a majority never confirmed are kept too")
	}
	out.Lost = append(out.Lost,
		"the other voters: they become learners, after you run pacectl recover --follow=KEY on each")
	return out, nil
}

// recoverFleet makes this machine the only voter of its fleet, under the next recovery epoch.
func (n *Node) recoverFleet(ctx context.Context, r wire.ClusterRequest) (wire.ClusterAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, recoverTimeout)
	defer cancel()
	var refused *wire.Error
	var epoch uint64
	var cluster string
	connected := n.connectedVoters(ctx)
	err := n.ask(ctx, func(now time.Time) {
		if refused = n.recoverable(connected); refused != nil {
			return
		}
		v := n.view.Load()
		cluster, epoch = v.Cluster(), v.Epoch()+1
		if r.ID != cluster {
			refused = wire.NewError(wire.CodeRefusedByRule, "confirmation did not match; nothing was changed",
				"Confirm with the fleet's id: "+cluster)
			return
		}
		n.log.Warn("Recovering the fleet. This machine will be its only voter", "event", "recovering",
			"fleet", cluster, "epoch", epoch, "revision", v.Revision())
		n.step(now, formation.Event{Kind: formation.EvTrigger, Trigger: formation.Recovered})
	})
	if err != nil {
		return wire.ClusterAnswer{}, err
	}
	if refused != nil {
		return wire.ClusterAnswer{}, refused
	}
	done := func(o formation.Own) bool {
		b := n.body
		return o.Mode == formation.Voter && b != nil && b.cons != nil && b.view().Epoch() == epoch
	}
	if err := n.until(ctx, done); err != nil {
		return wire.ClusterAnswer{}, wire.NewError(wire.CodeBusy, fmt.Sprintf(
			"the recovery did not finish within %s (%v); it continues in the background", recoverTimeout, err),
			"To see what delays it, run: pacectl status")
	}
	return wire.ClusterAnswer{Revision: n.view.Load().Revision(),
		Text: fmt.Sprintf("This machine is now the only voter of fleet %s, in recovery epoch %d. "+
			"On every other machine, run: pacectl recover --follow=%s", cluster, epoch, n.key.Public())}, nil
}

// recoveryRecord is the record with which this machine becomes its fleet's only voter.
func (n *Node) recoveryRecord(rec statedir.Record, from formation.Mode) statedir.Record {
	rec.Established = true
	rec.Recovery = &statedir.Recovery{Epoch: n.view.Load().Epoch() + 1, From: statedir.FromVoter}
	if from == formation.Learner {
		rec.Recovery.From = statedir.FromLearner
	}
	return rec
}

// recoveryDone forgets a recovery whose entry is in the log.
func (n *Node) recoveryDone(b *body) {
	if n.rec.Recovery != nil && b != nil && b.cons != nil && b.view().Epoch() >= n.rec.Recovery.Epoch {
		n.keepRecord(func(rec *statedir.Record) { rec.Recovery = nil })
	}
}

// recoveryEpoch is the recovery epoch that a body is in: before its first state, the one of the approval.
func (b *body) recoveryEpoch() uint64 {
	switch {
	case b == nil:
		return 0
	case b.learner != nil:
		return b.learner.Epoch()
	case b.cons != nil:
		return b.view().Epoch()
	}
	return 0
}

// position is where a body's state is, to be compared with another's.
func (b *body) position() (epoch, revision uint64) {
	var v *fleet.View
	if b != nil {
		v = b.view()
	}
	if v == nil {
		return 0, 0
	}
	return b.recoveryEpoch(), v.Revision()
}
