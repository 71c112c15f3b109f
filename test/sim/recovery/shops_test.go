package recovery

import (
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/formation"
	"pace-node/internal/machine/statedir"
	"pace-node/test/bundletest"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

// searchTime is enough for a machine to notice that its leader is gone, and to ask at all addresses twice.
const searchTime = 3 * time.Minute

// shops is a fleet with one voter. All machines trust the operator's key, and no broadcast arrives.
type shops struct {
	*sim.Sim
	ops    bundletest.Key
	voter  *sim.Machine
	hidden map[netip.Addr]bool // the addresses behind NAT; replaced, and never changed
}

func newShops(s *sim.Sim) *shops {
	s.Allow(recoveredElsewhere, "fleet-unreachable", "consensus-leader-silent")
	s.UDP.Set(netsim.Knobs{Loss: 1})
	x := &shops{Sim: s, ops: bundletest.NewKey(s.T)}
	x.voter = s.Founder().Trust(x.ops.Public)
	return x
}

// addLearner adds a learner that others can dial. Its invite is all that it knows about the fleet.
func (x *shops) addLearner(leader *sim.Machine, options ...sim.Option) *sim.Machine {
	x.Helper()
	m := x.Start(append(options, sim.InvitedBy(leader))...).Trust(x.ops.Public)
	x.Soon(m.Follows(leader))
	return m
}

// addKiosk adds a learner behind NAT. It can only dial out.
func (x *shops) addKiosk(leader *sim.Machine, options ...sim.Option) *sim.Machine {
	x.Helper()
	hidden := map[netip.Addr]bool{sim.Addr(len(x.Machines)): true}
	maps.Copy(hidden, x.hidden)
	x.hidden = hidden
	x.TCP.Firewall(func(_ netip.Addr, to netip.AddrPort) bool { return hidden[to.Addr()] })
	return x.addLearner(leader, options...)
}

// restoreAt restores a backup on a new machine with this address.
func (x *shops) restoreAt(addr netip.Addr, backup *sim.Backup, options ...sim.Option) *sim.Machine {
	x.Helper()
	m := x.New(options...)
	m.Addr = addr
	x.Must(m.Restore(backup))
	x.Soon(m.Start().Trust(x.ops.Public).Leads)
	return m
}

// moveTo restarts a machine at another address.
func moveTo(m *sim.Machine, addr netip.Addr) {
	m.Stop()
	m.Addr = addr
	m.Start()
}

// recoverAlone runs pacectl recover on a learner that is cut off from a working fleet. So can a hacked one.
func (x *shops) recoverAlone(m *sim.Machine) {
	x.Helper()
	x.Cut(sim.Around(m))
	x.Within(searchTime, func() bool { return m.Recover() == nil })
	x.Heal()
}

// confirm runs the real pacectl recover --confirm with the operator's key, and returns its exit status and output.
func (x *shops) confirm(voter, via *sim.Machine, flags ...string) (status int, output string) {
	args := []string{
		"recover", "--confirm=" + voter.Key().String(), "--fleet-id=" + via.API().Manager.Status().FleetID,
		"--key=" + x.ops.File,
	}
	return x.pacectl(via, append(args, flags...)...)
}

// pacectl runs a command with --yes on a machine.
func (x *shops) pacectl(via *sim.Machine, args ...string) (status int, output string) {
	var text strings.Builder
	env := cli.Env{Host: sim.Workstation{}, Node: via.API().AsAdmin, Stdout: &text, Stderr: &text}
	status = cli.Run(x.Context(), env, append(args, "--yes", "--state-dir="+x.TempDir()))
	return status, text.String()
}

// mustConfirm confirms a voter, and expects an exit status.
func (x *shops) mustConfirm(want int, voter *sim.Machine, flags ...string) string {
	x.Helper()
	status, output := x.confirm(voter, voter, flags...)
	if status != want {
		x.Fatalf("recover --confirm exited with %d, want %d:\n%s", status, want, output)
	}
	return output
}

// show makes a hacked machine offer any confirmation and signer list to all that it reaches.
func (x *shops) show(m *sim.Machine, confirmation string, signers ...string) {
	x.Helper()
	x.Must(m.API().Manager.SaveSuccession(func(saved *statedir.Succession) error {
		*saved = statedir.Succession{Confirmation: confirmation, Signers: signers}
		return nil
	}))
}

// refuses waits until m has fetched and refused a confirmation from the attacker. So the attack did arrive.
func (x *shops) refuses(m, attacker *sim.Machine, reason string) sim.Check {
	return func() bool {
		return len(x.Log.Lines("on="+m.Name, "event=confirmation-refused", attacker.Key().String(), reason)) > 0
	}
}

// setSecret sets a secret for all machines.
func (x *shops) setSecret(leader *sim.Machine, name string) {
	x.Helper()
	document := x.ops.Secret(x.T, leader.FleetID(), name, time.Now().Unix(), "value", "all")
	x.Must(leader.Do(api.SetSecret.With(api.SecretRequest{Signed: document})))
}

// secretsOf returns the names of the secrets whose values a leader has.
func secretsOf(leader *sim.Machine) (names []string) {
	for _, secret := range sim.Ask(leader, api.ListSecrets, api.None{}).Secrets {
		if !secret.Missing {
			names = append(names, secret.Name)
		}
	}
	return names
}

func holdsSecrets(m *sim.Machine) sim.Check {
	return func() bool {
		files, _ := os.ReadDir(m.Path(statedir.SecretsDir))
		return len(files) > 0
	}
}

// allFollow checks that the machines are the leader's learners.
func allFollow(leader *sim.Machine, machines ...*sim.Machine) sim.Check {
	return func() bool {
		return !slices.ContainsFunc(machines, func(m *sim.Machine) bool { return !m.Follows(leader)() })
	}
}

// unmoved checks that m has not given up the recovery that it is in now.
func unmoved(m *sim.Machine) sim.Check {
	before := m.API().Manager.Status()
	recovery := before.Replica.RecoveryID()
	return func() bool {
		now := m.API().Manager.Status()
		return now.Replica.RecoveryID() == recovery && now.Mode == before.Mode && now.VoterToFollow == nil
	}
}

func isSolitary(m *sim.Machine) sim.Check { return m.Is(formation.Solitary) }
