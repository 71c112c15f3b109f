package node

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/identity"
	"pace-node/internal/invite"
	"pace-node/internal/wire"
)

// invite creates an invite that lasts one minute.
func (s *sim) invite(leader *Node, uses int) *invite.Invite {
	s.t.Helper()
	ans, err := leader.Cluster(context.Background(), local, wire.ClusterRequest{Op: "invite", Seconds: 60, Uses: uses})
	s.must(err)
	inv, err := invite.Parse(ans.Text)
	s.must(err)
	return inv
}

func invitedBy(inv *invite.Invite) tweak { return func(c *Config) { c.Settings.Join = inv.Encode() } }

// joinWith does what pacectl join does.
func (s *sim) joinWith(n *Node, inv *invite.Invite) error {
	return errors.Join(inv.Save(n.dir.Path()), s.cluster(n, wire.ClusterRequest{Op: "join"}))
}

func storesInvite(n *Node) bool {
	_, err := os.Stat(filepath.Join(n.dir.Path(), invite.File))
	return err == nil
}

// redeems reports whether a voter approves an id and a key for the invite's secret.
func redeems(voter *Node, inv *invite.Invite, id string, key identity.PublicKey) bool {
	request := wire.RedeemRequest{Fleet: inv.Fleet, ID: id, Secret: inv.Secret[:]}
	ans, err := voter.Redeem(context.Background(), api.Peer{Key: key}, request)
	return err == nil && ans.Refused == ""
}

func TestSimInviteSurvivesRestartsAndLeavesNoSecret(t *testing.T) {
	simulate(t, 1301, func(t *testing.T, s *sim) {
		s.deaf(between(1))
		inv := s.invite(s.voters(1), 1)
		s.halt(0)
		b := s.boot(1, invitedBy(inv))
		s.want(time.Minute, "the failure is shown", func() bool { return b.board.Raised(inviteFailed) })
		info, err := os.Stat(filepath.Join(b.dir.Path(), invite.File))
		s.must(err)
		if runtime.GOOS != "windows" && info.Mode().Perm() != 0o600 {
			t.Errorf("the invite has mode %v", info.Mode())
		}
		s.halt(1)
		b = s.boot(1, func(*Config) {})
		a := s.boot(0)
		s.want(time.Minute, "it joins", func() bool { return follows(b, a) && !b.board.Raised(inviteFailed) })
		s.halt(1)
		s.halt(0)
		log := map[string][]byte{"log": []byte(strings.Join(s.log.all(), "\n"))}
		forms := []string{"pace1-", string(inv.Secret[:]), base64.StdEncoding.EncodeToString(inv.Secret[:])}
		for _, files := range []map[string][]byte{s.tree(0), s.tree(1), log} {
			for name, content := range files {
				for _, secret := range forms {
					if bytes.Contains(content, []byte(secret)) {
						t.Errorf("%s contains the secret", name)
					}
				}
			}
		}
	})
}

func TestSimInviteAfterLeadershipMoved(t *testing.T) {
	simulate(t, 1302, func(t *testing.T, s *sim) {
		a := s.voters(1)
		inv := s.invite(a, 2)
		b := s.boot(1)
		s.want(time.Minute, "it waits without an invite", func() bool { return s.waits(a, b) })
		s.must(s.joinWith(b, inv))
		s.promote(a, b)
		s.must(s.cluster(a, wire.ClusterRequest{Op: "transfer", ID: b.id}))
		s.deaf(between(2))
		c := s.boot(2, invitedBy(inv))
		s.want(time.Minute, "it joins a leader that the invite does not name", func() bool { return follows(c, b) })
		if s.all(b)[`pace_requests_total{verb="Redeem"}`] != 0 {
			t.Error("the secret went to a voter that the invite does not name")
		}
	})
}

func TestSimInviteImpostorLearnsNothing(t *testing.T) {
	simulate(t, 1303, func(t *testing.T, s *sim) {
		const redeemed = `pace_requests_total{verb="Redeem"}`
		inv := s.invite(s.voters(1), 1)
		s.halt(0)
		impostor, b := s.boot(1, posing(inv.Fleet), atAddress(0)), s.boot(2)
		s.want(time.Minute, "it waits at the impostor", func() bool { return s.waits(impostor, b) })
		if s.joinWith(b, inv) == nil {
			t.Fatal("the join succeeded")
		}
		s.must(s.arm(impostor, 60))
		s.never(10*time.Second, "it joins the impostor", func() bool { return b.Mode() == formation.Learner })
		if s.all(impostor)[redeemed] != 0 {
			t.Error("the impostor received the secret")
		}
		a := s.boot(0, atAddress(3))
		s.want(time.Minute, "it joins the real voter at its new address", func() bool { return follows(b, a) })
		if s.all(a)[redeemed] == 0 {
			t.Error("the real voter counted no request")
		}
	})
}

func TestSimInviteLastUse(t *testing.T) {
	simulate(t, 1304, func(t *testing.T, s *sim) {
		a := s.voters(3)
		inv := s.invite(a, 1)
		time.Sleep(time.Second)
		var joined atomic.Int32
		var all sync.WaitGroup
		for i, n := range []*Node{s.boot(3), s.boot(4), s.boot(5)} {
			own := *inv
			own.Voters = inv.Voters[i : i+1]
			all.Go(func() {
				if s.joinWith(n, &own) == nil {
					joined.Add(1)
				}
			})
		}
		all.Wait()
		s.want(time.Minute, "the losers wait for approval", func() bool {
			for _, n := range s.nodes[3:] {
				if !follows(n, a) && !(s.waits(a, n) && n.board.Raised(inviteFailed)) {
					return false
				}
			}
			return true
		})
		if joined.Load() != 1 || a.View().Len() != 4 {
			t.Errorf("%d joins succeeded, and the fleet has %d machines", joined.Load(), a.View().Len())
		}
	})
}

func TestSimThreatLeakedInvite(t *testing.T) {
	ends := map[string]func(*sim, *Node){
		"expired": func(*sim, *Node) { time.Sleep(time.Minute) },
		"revoked": func(s *sim, a *Node) {
			s.must(s.cluster(a, wire.ClusterRequest{Op: "revoke-invite", ID: a.View().Invites()[0].ID()}))
		},
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			simulate(t, 1305, func(t *testing.T, s *sim) {
				a := s.voters(1)
				inv := s.invite(a, 10)
				s.deaf(between(2))
				stranger, late := s.boot(1), s.boot(2)
				s.must(s.joinWith(stranger, inv))
				s.want(time.Minute, "the stranger reads the state", func() bool { return follows(stranger, a) })
				m, _ := a.View().Member(stranger.id)
				if m.Role != fleet.RoleLearner || len(stranger.View().Invites()) > 0 {
					t.Error("the stranger got more than a learner gets")
				}
				_, err := stranger.askLeader(t.Context(), wire.ClusterRequest{Op: "invite", Seconds: 60, Uses: 1})
				if err == nil {
					t.Error("the stranger created an invite")
				}

				guess, revision := &invite.Invite{Fleet: inv.Fleet}, a.View().Revision()
				if redeems(a, guess, late.id, late.Key()) || redeems(a, inv, stranger.id, late.Key()) {
					t.Error("a wrong secret or a member's id was approved")
				}
				for range 2 { // The stranger saves an approval for later.
					if !redeems(a, inv, late.id, late.Key()) || a.View().Revision() != revision+1 {
						t.Error("want an approval and exactly one log entry")
					}
				}

				end(s, a)
				if code := refusalCode(t, s.joinWith(late, inv)); code != wire.CodeRefusedByRule {
					t.Errorf("the join ended with %v", code)
				}
				s.joined(a, late) // It waits for a person.
				if storesInvite(late) || late.board.Raised(inviteFailed) {
					t.Error("the invite outlived the join")
				}
			})
		})
	}
}

func TestSimInviteCannotReplaceALaterMember(t *testing.T) {
	simulate(t, 1306, func(t *testing.T, s *sim) {
		a := s.voters(1)
		inv, victim, key := s.invite(a, 1), s.boot(1), identity.NewPrivateKey([32]byte{7})
		if !redeems(a, inv, victim.id, key.Public()) {
			t.Fatal("the invite was refused")
		}
		s.joined(a, victim)
		(&mallory{s: s}).enroll(key, addrOf(9), 0, victim.id)
		s.must(s.write(a, "9")) // Any change makes the leader look at pre-approvals again.
		s.never(3*time.Second, "it is replaced", func() bool { return !a.View().Holds(victim.id, victim.Key()) })
	})
}

func TestSimInviteAndLeave(t *testing.T) {
	simulate(t, 1307, func(t *testing.T, s *sim) {
		a := s.voters(1)
		inv := s.invite(a, 2)
		other := *inv
		other.Fleet = identity.NewID([16]byte{1})
		b := s.boot(1, invitedBy(&other))
		s.never(5*time.Second, "it asks another fleet than the invite's", func() bool { return asks(b, a) })
		s.must(s.cluster(b, wire.ClusterRequest{Op: "leave"}))
		s.want(time.Minute, "leave discards the invite", func() bool { return !storesInvite(b) && s.waits(a, b) })
		s.must(s.joinWith(b, inv))
		if s.joinWith(b, &other) == nil || storesInvite(b) {
			t.Error("a member accepted an invite to another fleet")
		}
		s.want(time.Minute, "it follows", func() bool { return follows(b, a) })
		s.must(s.cluster(b, wire.ClusterRequest{Op: "leave"}))
		s.must(s.joinWith(b, inv)) // without the hour of backoff
	})
}
