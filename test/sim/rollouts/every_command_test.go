package rollouts

import (
	"cmp"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/fleet"
	"pace-node/internal/machine/config"
	"pace-node/internal/planner"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// People type a command twice, or while a voter is off. This file tries both with each command that changes the fleet.
// The fleet has three voters. m00 leads, commands are aimed at m01, and m02 is the one that may be off.

// commandRow is one command line, and its outcome.
type commandRow struct {
	line    string // $NAME stands for a value of drill.words
	on      int    // the number of the machine on which it is typed
	prepare func(*drill)
	done    func(*drill) bool // reports whether the fleet shows the command's effect

	// These are the exit statuses of the first run, of its repeat, and of a run while m02 is off.
	// A command that is not refused must have its effect.
	first, again, voterOff int

	onlyWarns bool // while m02 is off, it ends the majority until m02 is back
}

const (
	exitRefused = config.ExitRefused
	// Voters apply only while all of them answer, so a change reaches only the learner.
	exitVotersWait = config.ExitFailed
)

var commandRows = []commandRow{
	{line: "demote m01", done: hasRole(1, fleet.RoleLearner), voterOff: exitRefused},
	{line: "demote m00", on: 1, done: hasRole(0, fleet.RoleLearner), voterOff: exitRefused},
	{line: "demote m01 m02", done: hasVoters(1)},
	{line: "remove m01 --yes", done: hasRole(1, ""), again: exitRefused, voterOff: exitRefused},
	{line: "remove m01 m02 --yes", done: hasVoters(1), again: exitRefused},
	{line: "remove m01 m02 --yes", on: 1, done: hasVoters(1), again: exitRefused},
	{line: "remove --offline-for=1m --yes", prepare: (*drill).loseLearner, done: hasRole(3, "")},
	{line: "leave --yes", on: 1, done: hasRole(1, ""), voterOff: exitRefused},
	{line: "leave --yes --force", on: 1, done: (*drill).targetHasLeft, onlyWarns: true},
	{line: "promote m01", done: hasVoters(3)},
	{line: "promote m01 --address=10.77.0.200:6681", done: hasVoters(3)},
	{line: "promote m01 --leader", done: func(s *drill) bool { return s.hosts[1].Leads() }, again: exitRefused},
	{line: "promote m03", prepare: (*drill).addLearner, done: hasVoters(4)},
	{line: "promote m03", prepare: (*drill).loseLearner, done: hasVoters(4),
		first: exitRefused, again: exitRefused, voterOff: exitRefused},
	{line: "replace $ID $NEW_ID --yes $SIGN", prepare: (*drill).addLearner, done: hasRole(1, ""),
		first: exitRefused, again: exitRefused, voterOff: exitRefused},
	{line: "replace $OLD_ID $NEW_ID --yes $SIGN", prepare: (*drill).reinstallLearner, done: hasRole(3, ""),
		again: exitRefused},
	{line: "recover --yes", on: 1, done: hasVoters(1), first: exitRefused, again: exitRefused, voterOff: exitRefused},
	{line: "recover --yes --follow=$LEADER_KEY", on: 1, done: hasVoters(3)},
	{line: "recover --yes --confirm=$KEY --fleet-id=$FLEET $SIGN", on: 1, done: hasVoters(3),
		voterOff: config.ExitDeferred},

	{line: "--cluster-admit=$ID=$RAFT@$KEY", done: hasVoters(3)},
	{line: "--cluster-admit=$NEW_ID=$NEW_RAFT@$NEW_KEY", prepare: (*drill).askToJoin, done: hasVoters(4)},
	{line: "--cluster-admit-learner=$ID@$KEY", done: hasRole(1, fleet.RoleLearner), voterOff: exitRefused},
	{line: "--cluster-forget=$ID", done: hasRole(1, ""), again: exitRefused, voterOff: exitRefused},
	{line: "--enroll-approve=$NEW_ID@$NEW_KEY", prepare: (*drill).askToJoin, done: hasRole(3, fleet.RoleLearner),
		again: exitRefused},
	{line: "--enroll-reject=$NEW_ID@$NEW_KEY", prepare: (*drill).askToJoin, done: (*drill).nobodyWaits},
	{line: "--enroll-auto-approve=1h", done: (*drill).autoApproves},

	{line: "approve m03 --key=$NEW_KEY", prepare: (*drill).askToJoin, done: hasRole(3, fleet.RoleLearner),
		again: exitRefused},
	{line: "approve --all-for=1h", done: (*drill).autoApproves},
	{line: "reject m03", prepare: (*drill).askToJoin, done: (*drill).nobodyWaits},
	{line: "invite", done: (*drill).hasInvite},
	{line: "invite revoke $INVITE_ID", prepare: (*drill).invite, done: not((*drill).hasInvite)},
	{line: "join $INVITE", on: 1, prepare: (*drill).invite, done: hasVoters(3)},

	{line: "push $FOLDER --soak=0 $SIGN", prepare: (*drill).pushOnce, done: learnerRuns("next"),
		voterOff: exitVotersWait},
	{line: "rollback --yes $SIGN", prepare: (*drill).pushTwice, done: learnerRuns(v1.name),
		again: exitRefused, voterOff: exitVotersWait},
	{line: "rollout pause", done: (*drill).isPaused, again: exitRefused},
	{line: "rollout resume", prepare: (*drill).pauseAfterStop, done: (*drill).onlyPauseEnded, again: exitRefused},
	{line: "apply m01 m03", prepare: (*drill).pushOnce, voterOff: exitVotersWait,
		done: func(s *drill) bool { return len(s.runsOf(v1.name)) > len(s.hosts) }},
	{line: "label m01 role=db $SIGN", done: func(s *drill) bool { return s.status(s.hosts[1]).Labels["role"] == "db" }},
	{line: "inventory $FILE --yes $SIGN", prepare: (*drill).writeInventory,
		done: func(s *drill) bool { return s.hosts[1].values() == "threads=8" }},
	{line: "helper m01", prepare: (*drill).addHelpers,
		done: func(s *drill) bool { return s.lead().View().Helper().Voter == s.hosts[1].ID() }},
	{line: "hold m01", done: (*drill).isHeld},
	{line: "release m01", prepare: (*drill).holdTarget, done: not((*drill).isHeld)},
	{line: "secret set password --to=$ID $SIGN", done: (*drill).hasSecret},
	{line: "secret remove password --yes", prepare: (*drill).setSecret, done: not((*drill).hasSecret),
		again: exitRefused, voterOff: config.ExitDeferred},
	{line: "set enrollment.per-source=9", done: func(s *drill) bool { return s.lead().Written() == 9 }},
	{line: "trust --fleet $COLLEAGUE $SIGN", done: func(s *drill) bool { return len(s.lead().View().Signers()) > 0 }},
	{line: "run m01 $SIGN -- true", done: (*drill).targetRanCommand},
}

// commandsWithoutRow lists the other commands, by the reason why they need no row.
var commandsWithoutRow = map[string][]string{
	"it only reads": {
		"key", "invite list", "status", "machines", "diff", "rollout", "output", "history", "show", "queue", "log",
		"doctor", "debug", "node", "secret", "secret list", "backup", "--cluster-status", "--enroll-list",
	},
	"it changes only the workstation":                          {"render", "new", "use"},
	"it changes only a folder, and needs no voter":             {"values"},
	"it only opens a login":                                    {"ssh", "dashboard"},
	"it needs ssh and systemd, so test/packages/setup runs it": {"init", "add"},
	"it is for a fleet without voters, and needs an idle host": {"restore"},
}

func TestEveryCommandHasARowOrAReason_Quick(t *testing.T) {
	root := cli.Commands()
	covered := map[string]bool{}
	for _, names := range commandsWithoutRow {
		for _, name := range names {
			covered[name] = true
		}
	}
	for _, row := range commandRows {
		name, _, _ := strings.Cut(row.line, "=")
		if cmd, _, _ := root.Find(strings.Fields(row.line)); cmd != root {
			name = commandName(cmd)
		}
		covered[name] = true
	}

	var help strings.Builder
	if err := config.Help(&help); err != nil {
		t.Fatal(err)
	}
	flags := regexp.MustCompile(`--(cluster|enroll)-[a-z-]+`).FindAllString(help.String(), -1)
	for _, name := range append(flags, subcommandNames(root)...) {
		if !covered[name] {
			t.Errorf("add %q to commandRows, or to commandsWithoutRow", name)
		}
	}
}

func commandName(cmd *cobra.Command) string { return strings.TrimPrefix(cmd.CommandPath(), "pacectl ") }

// subcommandNames leaves out the hidden commands, which no person types.
func subcommandNames(parent *cobra.Command) (names []string) {
	for _, cmd := range parent.Commands() {
		if !cmd.Hidden {
			names = slices.Concat(names, []string{commandName(cmd)}, subcommandNames(cmd))
		}
	}
	return names
}

func TestEveryCommandTypedTwice(t *testing.T) {
	forEachRow(t, func(s *drill, row commandRow) {
		s.enter(row, row.first)
		s.wantOutcome(row, row.first)
		s.enter(row, row.again)
		s.wantOutcome(row, row.first)
	})
}

func TestEveryCommandWhileAVoterIsOff(t *testing.T) {
	forEachRow(t, func(s *drill, row commandRow) {
		s.hosts[2].Stop()
		output := s.enter(row, row.voterOff)
		if row.onlyWarns {
			s.Contains(output, "no more changes")
			s.hosts[2].Start()
		}
		s.wantOutcome(row, row.voterOff)
	})
}

// drill is the fleet on which one row runs.
type drill struct {
	*site
	fleetID string
	words   map[string]string
}

func forEachRow(t *testing.T, f func(*drill, commandRow)) {
	for _, row := range commandRows {
		sim.Sub(t, row.line, func(base *sim.Sim) {
			for _, name := range []string{"HOME", "XDG_CONFIG_HOME", "AppData"} {
				base.Setenv(name, base.TempDir())
			}
			base.Allow("own-key-revoked")

			s := &drill{site: newSite(base, 3, 0)}
			target := s.hosts[1]
			s.fleetID = target.FleetID()
			s.words = map[string]string{
				"ID": target.ID(), "KEY": target.Key().String(), "RAFT": target.RaftEndpoint(),
				"FLEET": s.fleetID, "LEADER_KEY": s.hosts[0].Key().String(),
				"SIGN": "--key=" + s.key.File, "COLLEAGUE": bundletest.NewKey(s.T).File + ".pub",
			}
			if row.prepare != nil {
				row.prepare(s)
			}
			f(s, row)
		})
	}
}

// enter types the row's command, and returns its output.
func (s *drill) enter(row commandRow, status int) string {
	s.Helper()
	args := strings.Fields(row.line)
	for i, arg := range args {
		args[i] = os.Expand(arg, func(name string) string { return s.words[name] })
	}
	return s.wantExit(s.startCommand(s.hosts[row.on], cli.Env{Stdin: strings.NewReader("long value")}, args...), status)
}

// wantOutcome checks that the fleet still commits, and that the command has its effect unless it was refused.
func (s *drill) wantOutcome(row commandRow, status int) {
	s.Helper()
	s.wait(3 * time.Second) // A leader without a majority has stepped down by then.
	if status != exitRefused {
		s.until(time.Minute, func() bool { return s.leader().Leads() && row.done(s) })
	}
	s.Must(s.lead().Do(api.Set.With(api.SetRequest{Name: fleet.SettingWaitWarning, Value: "100"})))
	if status == exitRefused && row.done(s) {
		s.Fatal("the command was refused, but the fleet shows its effect")
	}
}

// lead returns the fleet's leader, which must exist.
func (s *drill) lead() *host {
	s.Helper()
	leader := s.leader()
	if !leader.Leads() || leader.FleetID() != s.fleetID {
		s.Fatal("the fleet has no leader")
	}
	return leader
}

// These prepare a row.

func (s *drill) askToJoin() {
	h := s.trust(s.boot())
	s.words["OLD_ID"] = cmp.Or(s.words["OLD_ID"], h.ID())
	s.words["NEW_ID"] = h.ID()
	s.words["NEW_KEY"] = h.Key().String()
	s.words["NEW_RAFT"] = h.RaftEndpoint()
	s.Soon(h.WaitsAt(s.lead().Machine))
}

func (s *drill) addLearner() {
	s.askToJoin()
	s.enroll(s.hosts[len(s.hosts)-1])
}

func (s *drill) loseLearner() {
	s.addLearner()
	s.switchOff(s.hosts[3])
}

func (s *drill) reinstallLearner() {
	s.loseLearner()
	s.addLearner()
}

func (s *drill) invite() {
	s.words["INVITE"] = sim.Ask(s.lead().Machine, api.CreateInvite, api.InviteRequest{Seconds: 3600, Uses: 1}).Invite
	s.words["INVITE_ID"] = sim.Ask(s.lead().Machine, api.ListInvites, api.None{}).Invites[0].ID
}

func (s *drill) pushOnce() {
	s.addLearner()
	s.rollOut(v1)
	s.words["FOLDER"] = bundletest.Folder(s.T, s.files(change{name: "next"}))
}

func (s *drill) pushTwice() {
	s.pushOnce()
	s.rollOut(v2)
}

func (s *drill) pauseAfterStop() {
	s.addLearner()
	s.push(change{name: "bad", apply: fails})
	s.wantProgress(planner.Stopped)
	s.Must(s.lead().Do(api.Pause.With(api.None{})))
}

func (s *drill) holdTarget() { s.do(api.Hold, s.hosts[1]) }

func (s *drill) addHelpers() {
	for _, h := range []*host{s.hosts[2], s.hosts[1]} {
		h.Restart(h.configure, sim.Provisioner)
		s.until(patience, h.ProvisionedBy(s.hosts[0].Machine))
	}
}

func (s *drill) writeInventory() {
	s.words["FILE"] = s.TempFile("name,labels.role,threads\nm01,db,8\n")
}

func (s *drill) setSecret() { s.wantExit(s.startSecret("value", "--to="+s.words["ID"]), 0) }

// These say whether a command has had its effect.

func not(done func(*drill) bool) func(*drill) bool { return func(s *drill) bool { return !done(s) } }

// hasRole checks the role of a machine. One that is no member has the role "".
func hasRole(machine int, role fleet.Role) func(*drill) bool {
	return func(s *drill) bool { return s.lead().Entry(s.hosts[machine].Machine).Role == role }
}

func hasVoters(count int) func(*drill) bool {
	return func(s *drill) bool { return len(s.lead().View().Voters()) == count }
}

func learnerRuns(name string) func(*drill) bool {
	return func(s *drill) bool { return s.hosts[3].installed() == name }
}

func (s *drill) targetHasLeft() bool  { return s.hosts[1].FleetID() != s.fleetID }
func (s *drill) nobodyWaits() bool    { return !s.hosts[3].WaitsAt(s.lead().Machine)() }
func (s *drill) autoApproves() bool   { return s.lead().Requests().Window.Armed }
func (s *drill) isPaused() bool       { return s.lead().View().Bool(fleet.SettingRolloutPaused) }
func (s *drill) onlyPauseEnded() bool { return !s.isPaused() && len(s.runsOf("bad")) == 1 }
func (s *drill) isHeld() bool         { return s.status(s.hosts[1]).Hold != nil }

func (s *drill) hasInvite() bool {
	return len(sim.Ask(s.lead().Machine, api.ListInvites, api.None{}).Invites) > 0
}

func (s *drill) hasSecret() bool {
	return len(sim.Ask(s.lead().Machine, api.ListSecrets, api.None{}).Secrets) > 0
}

func (s *drill) targetRanCommand() (ran bool) {
	s.locked(func() { ran = len(s.hosts[1].commands) > 0 })
	return ran
}
