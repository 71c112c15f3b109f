package cli

// Scripts parse the lines that this file prints. Add to them if you must, but never change them.

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/version"
)

// RunFlag runs a one-shot flag of pace-node, such as --enroll-list, and returns the exit status.
// config.Parse has validated the flag's argument.
func RunFlag(ctx context.Context, env Env, cfg config.Config, call config.OneShot) int {
	a := &app{Env: env, ctx: ctx, script: true}
	local := !strings.HasPrefix(call.Name, "enroll-") && !strings.HasPrefix(call.Name, "cluster-")
	if cfg.Origins["scheduler"] == config.OriginFlag && call.Name != "check-arguments" {
		a.nodeFlags = append(a.nodeFlags, "--scheduler="+cfg.Scheduler)
	} else if local {
		cfg.Scheduler = ""
	}
	if cfg.Origins["state-dir"] == config.OriginFlag {
		a.nodeFlags = append(a.nodeFlags, "--state-dir="+cfg.StateDir)
	}
	if err := a.use(cfg, local); err != nil {
		return a.finish(err)
	}
	return a.finish(a.runFlag(call.Name, call.Arg))
}

// Fail prints an error in the options of pace-node and returns the exit status.
func Fail(env Env, asJSON bool, err error) int {
	return (&app{Env: env, json: asJSON, script: true}).finish(err)
}

func (a *app) runFlag(name, arg string) error {
	id, key, hasKey := strings.Cut(arg, "@")
	switch name {
	case "help":
		return config.Help(a.Stdout)
	case "version":
		line := "pace-node " + version.Version + " " + version.Platform()
		return a.print(&api.Done{Text: line}, func(t *text) { t.line("%s", line) })
	case "check-arguments":
		return a.print(&api.Done{Text: "all arguments are valid"}, func(*text) {})
	case "print-identity":
		return a.printIdentity()
	case "print-surfaces":
		return a.printSurfaces()
	case "reset-identity":
		d, err := a.machine.Reset(a.ctx)
		return a.done(&d, err)
	case "install-service":
		return a.printServiceChange(a.machine.Install(a.ctx))
	case "uninstall-service":
		return a.printServiceChange(a.machine.Uninstall(a.ctx))
	case "enroll-list":
		return a.printEnrollList()
	case "enroll-approve":
		return a.done(a.decide(api.Approve, id, key))
	case "enroll-reject":
		if hasKey {
			return a.done(a.decide(api.Reject, id, key))
		}
		return a.done(call(a, api.Reject, api.JoinRef{ID: id}))
	case "enroll-clear":
		return a.done(call(a, api.ClearJoins, api.None{}))
	case "enroll-auto-approve":
		return a.done(a.autoApprove(arg))
	case "cluster-status":
		return a.printFleetStatus()
	case "cluster-admit":
		id, address, _ := strings.Cut(id, "=")
		f, err := a.fleet()
		if err != nil {
			return err
		}
		if err := f.checkVoterAddress(id, address); err != nil {
			return err
		}
		return a.done(call(a, api.Promote, api.PromoteRequest{ID: id, Endpoint: address, Key: key}))
	case "cluster-admit-learner":
		return a.done(call(a, api.AdmitLearner, api.LearnerRequest{ID: id, Key: key}))
	case "cluster-forget":
		return a.done(call(a, api.Remove, api.MachineRef{ID: id}))
	case "cluster-set":
		return a.done(a.set(arg))
	}
	return usageError("For usage, run: pace-node --help", "unknown flag --%s", name)
}

// words joins columns with spaces. Each column is one word that is safe in a shell.
func words(columns ...string) string { return strings.Join(each(columns, api.Word), " ") }

// quoted makes one column of a local path or name.
func quoted(s string) string { return pick(strings.Contains(s, " "), strconv.Quote(s), cmp.Or(s, "-")) }

func span(ms int64) string { return api.Span(time.Duration(ms) * time.Millisecond) }

func heard(ms *int64, suffix string) string {
	if ms == nil {
		return "never"
	}
	return span(*ms) + suffix
}

func minutesLeft(w api.AutoApprove) int64 { return (max(w.LeftMS, 0) + 59_999) / 60_000 }

// flagCommand returns a pace-node command to paste, or "" if value is not safe in a shell.
func (a *app) flagCommand(flag, value string) string {
	if !api.Pasteable(value) {
		return ""
	}
	safe := filter(a.nodeFlags, func(flag string) bool { return api.Pasteable(strings.TrimLeft(flag, "-")) })
	return strings.Join(append([]string{"pace-node --" + flag + "=" + value}, safe...), " ")
}

func (a *app) printIdentity() error {
	d, err := a.machine.Identity(a.ctx)
	if err != nil {
		return err
	}
	d.RaftPort = cmp.Or(d.RaftPort, api.DefaultRaftPort)
	if d.Host != "" {
		d.ClusterAdmit = d.NodeID + "=" + net.JoinHostPort(d.Host, strconv.Itoa(d.RaftPort)) + "@" + d.PublicKey
	}
	return a.print(&d, func(t *text) {
		t.line("node-id %s\npublic-key %s\ncluster-admit %s", d.NodeID, d.PublicKey, words(d.ClusterAdmit))
	})
}

func (a *app) printSurfaces() error {
	d, err := a.machine.Surfaces(a.ctx)
	if err != nil {
		return err
	}
	return a.print(&d, func(t *text) {
		for _, s := range d.Surfaces {
			port := "-"
			if s.Proto == "tcp" || s.Proto == "udp" {
				port = pick(s.Port == 0, "any", strconv.Itoa(int(s.Port)))
			}
			t.line("%s %s/%s %s %s", s.Name, s.Proto, port, quoted(s.Bind), s.Scope)
		}
		t.line("state-dir %s", d.StateDir)
		for _, seed := range pick(len(d.Seeds) > 0, d.Seeds, []string{"-"}) {
			t.line("seed %s", seed)
		}
		t.line("pin %s", cmp.Or(d.Pin, "-"))
	})
}

func (a *app) printServiceChange(d api.ServiceChange, err error) error {
	if err != nil {
		for _, change := range d.Changed {
			a.note("done before this failed: %s", change)
		}
		return err
	}
	return a.print(&d, func(t *text) {
		t.line("service %s", quoted(d.Service))
		for _, change := range pick(len(d.Changed) > 0, d.Changed, []string{"nothing"}) {
			t.line("changed %s", change)
		}
		for _, note := range d.Notes {
			t.line("note %s", note)
		}
		t.line("state-dir %s\nsettings %s", cmp.Or(d.StateDir, "-"), cmp.Or(d.Settings, "-"))
	})
}

func (a *app) printEnrollList() error {
	d, err := fetch(a, api.ListJoins)
	if err != nil {
		return err
	}
	for i, r := range d.Rows {
		waiting := r.Decision == api.DecisionWaiting
		d.Rows[i].Approve = pick(waiting, a.flagCommand("enroll-approve", r.ID+"@"+r.Key), "")
	}
	return a.print(d, func(t *text) {
		window := fmt.Sprintf("auto-approve (%d min left)", minutesLeft(d.Window))
		t.line("enrollment: %s", pick(d.Window.Armed, window, "manual"))
		if d.Full {
			t.line("warning: the waiting list is full; join requests from the busiest addresses are evicted first")
			t.line("if a machine is missing, approve it by key: pace-node --cluster-admit-learner=ID@KEY")
		}
		if len(d.Rows) == 0 {
			t.line("(nothing waiting)")
		}
		for _, r := range d.Rows {
			marks := pick(r.AddressDiffers, " ADDRESS-DIFFERS", "")
			if r.Decision == api.DecisionAuto {
				marks += " armed=" + time.Unix(r.ArmedAt, 0).UTC().Format(time.RFC3339)
			}
			t.line("%s %d%s", words(r.Decision, r.ID, r.Name, r.Endpoint, r.Source, span(r.AgeMS)), r.Attempts, marks)
			t.line("key %s", words(r.Key))
			if r.NameOf != nil {
				t.line("note: the name %s is also that of the member %s, last heard %s",
					words(r.Name), words(r.NameOf.ID), heard(r.NameOf.HeardMS, " ago"))
			}
			if r.Approve != "" {
				t.line("approve %s", r.Approve)
			}
		}
	})
}

func viewLine(v api.View) string {
	age := "current"
	if ms := pick(v.AsOfMS >= 1000, v.AsOfMS, v.LeaderSilentMS); ms > 0 {
		age = "as of " + span(ms) + " ago"
	} else if v.Behind > 0 {
		age = fmt.Sprintf("catching up, %d entries behind", v.Behind)
	}
	line := fmt.Sprintf("of a %s's applied state, revision %d, %s", words(v.Mode), v.Revision, age)
	silence := pick(v.LeaderSilentMS > 0, ", no leader is heard since "+span(v.LeaderSilentMS), "")
	return pick(v.Leads, "of the leader itself, current", line) + silence
}

func conditionLine(c api.ConditionStatus) string {
	return words(c.Severity, c.ID) + " since " + span(c.SinceMS) + ": " + c.Detail
}

func (a *app) printFleetStatus() error {
	d, err := fetch(a, api.GetFleet)
	if err != nil {
		return err
	}
	for i, m := range d.Members {
		promotable := m.Role == "learner" && m.RaftEndpoint() != ""
		command := a.flagCommand("cluster-admit", m.ID+"="+m.RaftEndpoint()+"@"+m.Key)
		d.Members[i].PromoteCommand = pick(promotable, command, "")
	}
	return a.print(d, func(t *text) {
		leader := cmp.Or(d.Leader, &api.Machine{ID: "none"})
		t.line("fleet %s age %s leader %s revision %d", words(d.FleetID), span(d.AgeMS), words(leader.ID),
			d.View.Revision)
		t.line("view %s", viewLine(d.View))
		if d.View.VotersTotal > 1 {
			t.line("voters %d of %d heard", d.View.VotersHeard, d.View.VotersTotal)
		}
		for _, m := range d.Members {
			memberLines(t, m)
		}
		for _, p := range d.PreApprove {
			t.line("pre-approved %s", words(p.ID, pick(p.Voter, "voter", "learner"), "key", p.Key))
		}
		for _, s := range d.Settings {
			t.line("setting %s%s", words(s.Name, s.Value), pick(s.Default, " default", ""))
		}
		for _, c := range d.Conditions {
			t.line("condition %s\nremedy %s", conditionLine(c), a.hint(c.Remedy))
		}
	})
}

func memberLines(t *text, m member) {
	seen := heard(m.HeardMS, "")
	if m.Self {
		seen = "self"
	} else if !m.Arrived && m.ApprovedMS >= (10*time.Minute).Milliseconds() {
		seen = "never arrived"
	}
	state, _, _ := strings.Cut(m.Provisioning, ":")
	columns := words(m.ID, m.Name, m.Role, m.Platform, m.Version, state, m.Endpoints.Fleet, m.RaftEndpoint())
	t.line("%s %s", columns, seen)
	if len(m.Labels) > 0 {
		t.line("labels %s", words(labels(m)...))
	}
	if m.PromoteCommand != "" {
		t.line("admit %s", m.PromoteCommand)
	}
}

func (a *app) nodeCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "node",
		Short: "Show this node's details and the fleet's pin, one per line",
		Args:  takes(0, 0),
		RunE: func(*cobra.Command, []string) error {
			d, err := fetch(a, api.GetNode)
			if err != nil {
				return err
			}
			return a.print(d, func(t *text) {
				membershipLines(t, d)
				networkLines(t, d)
				t.line("uptime  %s\nstate-dir  %s", span(d.UptimeMS), d.StateDir)
				if len(d.Conditions) == 0 {
					t.line("conditions  none")
				}
				for _, c := range d.Conditions {
					t.line("conditions  %s\nremedy  %s", conditionLine(c), a.hint(c.Remedy))
				}
			})
		},
	}
}

func membershipLines(t *text, d *api.NodeStatus) {
	t.line("version  %s\nmode  %s\nnode-id  %s\nname  %s", d.Version, d.Mode, d.NodeID, words(d.Name))
	t.line("public-key  %s", d.PublicKey)
	t.line("fleet-id  %s\nfleet-pin  %s", cmp.Or(d.FleetID, "none"), cmp.Or(d.FleetPin, "none"))
	leader := "none"
	if d.Leader != nil {
		leader = words(d.Leader.ID, d.Leader.Name)
	}
	t.line("leader  %s\nmembers  %d/%d\nview  %s", leader, d.Voters, d.Learners, viewLine(d.View))
	if d.View.VotersTotal > 1 {
		t.line("voters  %d of %d heard", d.View.VotersHeard, d.View.VotersTotal)
	}
	off := pick(d.Window.AskOn == "", "off", "unknown here; run pacectl node on "+d.Window.AskOn)
	t.line("auto-approve %s", pick(d.Window.Armed, fmt.Sprintf("(%d min left)", minutesLeft(d.Window)), " "+off))
	if joining := d.Joining; joining != nil {
		t.line("asks  fleet %s since %s, last signed answer %s %s",
			words(joining.FleetID, "at", joining.Endpoint), span(joining.AskedMS), words(joining.Outcome),
			heard(joining.HeardMS, " ago"))
	}
}

func networkLines(t *text, d *api.NodeStatus) {
	t.line("endpoints  advertised %s", cmp.Or(d.Endpoints.Advertised, "nothing"))
	t.line("endpoints  listen %s", cmp.Or(d.Endpoints.Listen, "closed"))
	t.line("endpoints  raft %s", cmp.Or(d.Endpoints.Raft, "closed"))
	t.line("endpoints  admin %s", cmp.Or(d.Endpoints.Admin, "off"))
	if d.Discovery.On {
		t.line("discovery  listener %s\ndiscovery  answering %s", d.Discovery.Listener, d.Discovery.Answering)
	} else {
		t.line("discovery  off %s", d.Discovery.OffReason)
	}
	for _, i := range d.Discovery.Interfaces {
		t.line("discovery  interface %s %s", words(i.Name, i.Address), pick(i.Used, "used", "passed over: "+i.Why))
	}
	for _, s := range d.Seeds {
		t.line("seed  %s %s", words(s.Endpoint, s.Origin), s.Result)
	}
	p := d.Peers
	t.line("peers  %d heard, %d authenticated, %d foreign fleets%s, %d sessions", p.Heard, p.Authenticated,
		p.ForeignFleets, pick(p.ForeignFleets == 0 && !p.ForeignClear, " so far", ""), p.Sessions)
}
