package control

import (
	"fmt"
	"strings"
	"testing"

	"pace-node/internal/config"
	"pace-node/internal/wire"
)

// TestTypedFlagsAreInEveryCommand: whoever typed --state-dir or --scheduler is given commands that reach the same node, as
// text and as JSON; what the environment says is not repeated.
func TestTypedFlagsAreInEveryCommand(t *testing.T) {
	const dir, at = "/srv/x", "10.1.0.9:6674"
	typed := func(o config.Origin) map[string]config.Origin {
		return map[string]config.Origin{"state-dir": o, "scheduler": o}
	}
	n := leaderNode()
	n.list = EnrollList{Rows: []EnrollRow{{Decision: DecisionWaiting, ID: idB, Key: otherKey}, {Decision: DecisionApproved, ID: idC, Key: testKey}}}
	s := exampleCluster()
	s.Members = []MemberStatus{{ID: idA, Role: "voter", Key: testKey}, {ID: idB, Name: "web2", Role: "learner", Key: otherKey}}
	s.Members[1].Endpoints.FC = "10.1.0.3:6674"
	s.Conditions = []ConditionStatus{{ID: "x", Severity: "notice", Remedy: "pacectl queue resume"}, {ID: "y", Severity: "alert", Remedy: "pace-node --reset-identity"}}
	n.status["cluster"] = s
	const approve, admit = "pace-node --enroll-approve=" + idB + "@" + otherKey, "pace-node --cluster-admit=" + idB + "=10.1.0.3:6680@" + otherKey
	for _, c := range []struct {
		call     config.VerbCall
		commands []string // as they are where nothing was typed
	}{
		{words("enroll", "list"), []string{approve}},
		{flag1("enroll-list", ""), []string{approve}},
		{words("fleet", "status"), []string{admit, "pacectl queue resume"}},
		{words("member", "list"), []string{admit}},
		{words("member", "show", "web2"), []string{admit}},
	} {
		for _, asJSON := range []bool{true, false} {
			for name, w := range map[string]struct {
				cfg  config.Config
				want string
			}{
				"nothing":         {config.Config{}, ""},
				"environment":     {config.Config{StateDir: dir, Typed: typed(config.OriginEnv)}, ""},
				"state directory": {config.Config{StateDir: dir, Typed: map[string]config.Origin{"state-dir": config.OriginFlag}}, " --state-dir=" + dir},
				"another machine": {config.Config{Scheduler: at, Typed: map[string]config.Origin{"scheduler": config.OriginFlag}}, " --scheduler=" + at},
				"both":            {config.Config{StateDir: dir, Scheduler: at, Typed: typed(config.OriginFlag)}, " --scheduler=" + at + " --state-dir=" + dir},
			} {
				w.cfg.JSON = asJSON
				exit, out, errs := nodes{"": n, at: n}.run(t, c.call, w.cfg, "")
				if exit != 0 {
					t.Fatalf("%v %s: %d %s", c.call, name, exit, errs)
				}
				for _, command := range c.commands {
					end := "\n"
					if asJSON {
						end = `"`
					}
					if !strings.Contains(out, command+w.want+end) {
						t.Errorf("%v, typed %s: no %q in\n%s", c.call, name, command+w.want, out)
					}
				}
				// What only that machine itself can do is not sent to it.
				if w.cfg.Scheduler != "" && strings.Contains(out, "--reset-identity --s") {
					t.Errorf("%v, typed %s: %s", c.call, name, out)
				}
			}
		}
	}
}

// TestSchedulerIsObeyedOrRefused walks the table of verbs: a machine that is named is asked, or the verb says that it cannot
// be and does nothing.
func TestSchedulerIsObeyedOrRefused(t *testing.T) {
	const at = "10.1.0.9:6674"
	for _, v := range verbs {
		var calls []config.VerbCall
		if v.words != "" {
			calls = append(calls, words(append(strings.Fields(v.words), typedArgs[v.words]...)...))
		}
		if v.flag != "" {
			calls = append(calls, flag1(v.flag, typedArg[v.flag]))
		}
		for _, call := range calls {
			if v.words == "completion" {
				continue // a script of this program; its machines are asked for there
			}
			typed := append([]string(nil), call.Words...)
			if call.Name != config.ToolVerb {
				typed = []string{call.Name}
			}
			row := hereOf(typed)
			cfg := config.Config{Scheduler: at, Typed: map[string]config.Origin{"scheduler": config.OriginFlag}}
			exit, _, errs := nodes{}.run(t, call, cfg, "")
			if want := map[bool]int{true: config.ExitUsage, false: config.ExitNobody}[row != nil]; exit != want {
				t.Errorf("%v: %d, want %d: %s", typed, exit, want, errs)
			}
			if !strings.Contains(errs, at) {
				t.Errorf("%v does not say which machine: %s", typed, errs)
			}
			// Named by the environment, it is refused where it may have been meant, and passed over elsewhere.
			cfg.Typed["scheduler"] = config.OriginEnv
			if exit, _, errs = (nodes{}).run(t, call, cfg, ""); row != nil && strings.Contains(errs, "is about the machine that it is typed on") != row.Asks {
				t.Errorf("%v, by the environment: %d %s", typed, exit, errs)
			}
		}
	}
}

// checkSeats: which consensus endpoints cannot be right, each by the first reason.
func checkSeats() error {
	member := func(id, role, fc, raft string) (m MemberStatus) {
		m.ID, m.Role, m.Endpoints.FC, m.Endpoints.Raft = id, role, fc, raft
		return m
	}
	spread := []MemberStatus{member(idA, "voter", "10.1.0.1:6674", "10.1.0.1:6680"), member(idB, "learner", "10.1.0.2:6674", ""), member(idC, "voter", "[fd00::3]:6674", "[fd00::3]:6680")}
	alone := []MemberStatus{member(idA, "voter", "127.0.0.1:6674", "127.0.0.1:6680"), member(idB, "learner", "127.0.0.1:7674", "")}
	for _, c := range []struct {
		endpoint string
		members  []MemberStatus
		why      string // "": it may be right
	}{
		{"10.1.0.2:6680", spread, ""}, {"10.1.0.2:7000", spread, ""}, {"web2.example:6680", spread, ""}, {"[fd00::2]:6680", spread, ""},
		{"127.0.0.1:7680", alone, ""}, {"localhost:7680", alone, ""},
		{"0.0.0.0:6680", spread, "every address"}, {"[::]:6680", spread, "every address"},
		{"224.0.0.1:6680", spread, "many machines"}, {"255.255.255.255:6680", spread, "many machines"}, {"[ff02::1]:6680", spread, "many machines"},
		{"127.0.0.1:6680", spread, "is that to itself"}, {"localhost:6680", spread, "is that to itself"}, {"[::1]:6680", spread, "is that to itself"}, {"[::ffff:127.0.0.1]:6680", spread, "is that to itself"},
		{"10.1.0.2:6674", spread, "another port than the consensus endpoint, of " + idB}, {"127.0.0.1:7674", alone, "another port than the consensus endpoint, of " + idB},
		{"10.1.0.1:6680", spread, "of another machine already, " + idA}, {"[fd00::3]:6680", spread, "of another machine already, " + idC},
	} {
		err := judgeSeat(idB, c.endpoint, c.members)
		if (err == nil) != (c.why == "") || err != nil && !strings.Contains(err.Error(), c.why) {
			return fmt.Errorf("%s: %v, want %q", c.endpoint, err, c.why)
		}
		if err == nil {
			continue
		}
		f := err.(*Failure)
		if err := namesCommands(f.Remedy); err != nil || f.Exit != config.ExitUsage || !strings.Contains(f.Remedy, "pacectl member admit "+idB+"="+hostOf(c.members[1].Endpoints.FC)+":6680") {
			return fmt.Errorf("%s: %+v %w", c.endpoint, f, err)
		}
	}
	// A voter that moved is recorded where it was, too.
	if err := judgeSeat(idA, "10.1.0.1:6680", spread); err != nil {
		return err
	}
	return nil
}

func TestInvalidConsensusEndpoints(t *testing.T) {
	if err := checkSeats(); err != nil {
		t.Fatal(err)
	}
}

// TestAdmitRefusesWhatCannotBe: nothing is sent where the endpoint cannot be right, under both names of the verb.
func TestAdmitRefusesWhatCannotBe(t *testing.T) {
	n := leaderNode()
	s := exampleCluster()
	s.Members = []MemberStatus{{ID: idA, Name: "web1", Role: "voter"}, {ID: idB, Name: "web2", Role: "learner"}}
	s.Members[1].Endpoints.FC = "10.1.0.3:6674"
	n.status["cluster"] = s
	for _, call := range []config.VerbCall{words("member", "admit", "web2=10.1.0.3:6674"), flag1("cluster-admit", idB+"=10.1.0.3:6674"), flag1("cluster-admit", idB+"=0.0.0.0:6680@"+otherKey)} {
		exit, _, errs := nodes{"": n}.run(t, call, config.Config{}, "")
		if exit != config.ExitUsage || len(n.clusters) != 0 || !strings.Contains(errs, "cannot be where "+idB+" serves consensus") || !strings.Contains(errs, "pacectl member admit "+idB+"=10.1.0.3:6680") {
			t.Errorf("%v: %d %s", call, exit, errs)
		}
	}
}

// TestSettingThatThereIsNot: the known ones are named, and the nearest.
func TestSettingThatThereIsNot(t *testing.T) {
	for name, near := range map[string]string{"enrolment.per-source": "enrollment.per-source", "paused": "provision.paused", "colour": ""} {
		s := exampleCluster()
		s.Settings = []Setting{{Name: "enrollment.per-source", Value: "4"}, {Name: "provision.paused", Value: "false"}}
		err := settingFailure(unknownSettingFrame(), name, s.Settings)
		f, ok := err.(*Failure)
		if !ok || !strings.Contains(f.Remedy, "pacectl fleet set NAME=VALUE takes enrollment.per-source, provision.paused") || strings.Contains(f.Remedy, "did you mean") != (near != "") || !strings.Contains(f.Remedy, near) {
			t.Errorf("%s: %+v", name, err)
			continue
		}
		if f.Exit != config.ExitRefused {
			t.Errorf("%s: %d", name, f.Exit)
		}
	}
	if err := settingFailure(unknownSettingFrame(), "provision.paused", []Setting{{Name: "provision.paused"}}); err.Error() != unknownSettingFrame().Error() {
		t.Errorf("a value that is refused: %v", err)
	}
}

// TestDurationsOfEveryWord: one reader for all of them; what is none is said with what is one.
func TestDurationsOfEveryWord(t *testing.T) {
	for typed, want := range map[string]int{"15m": 0, "15min": 0, "0.5d": 0, "off": 0, "-5m": 2, "0": 2, "soon": 2, "15": 2} {
		cfg, call, err := config.ParseTool([]string{"enroll", "window", typed}, nil, nil, nil)
		if err != nil {
			t.Fatalf("%s: %v", typed, err)
		}
		n := leaderNode()
		exit, _, errs := nodes{"": n}.run(t, call, cfg, "")
		if exit != want || exit != 0 && (!strings.Contains(errs, typed) || !strings.Contains(errs, "pacectl enroll window 15m, at most 24h")) {
			t.Errorf("%s: %d %s", typed, exit, errs)
		}
	}
	for flag, words := range map[string][]string{"--since": {"audit"}, "--stale-for": {"member", "stale"}} {
		for typed, good := range map[string]bool{"30d": true, "720h": true, "1d12h": true, "-5m": false, "5": false, "soon": false} {
			_, _, err := config.ParseTool(append(append([]string(nil), words...), flag+"="+typed), nil, nil, nil)
			if (err == nil) != good || err != nil && (!strings.Contains(err.Error(), "720h") && !strings.Contains(err.Error(), "30d")) {
				t.Errorf("%s=%s: %v", flag, typed, err)
			}
		}
	}
}

func unknownSettingFrame() error {
	return wire.NewError(wire.CodeRefusedByRule, `there is no setting "x"`, "one of enrollment.per-source")
}
