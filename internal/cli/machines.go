package cli

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/rollout/plan"
)

func (a *app) machinesCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:        "machines [FILTER]",
		Short:      "List the machines",
		Example:    "  pacectl machines role=web\n  pacectl machines failed\n  pacectl machines offline",
		SuggestFor: []string{"list", "ls", "member", "members", "nodes"},
		Args:       takes(0, 1),
	}
	offlineFor := cmd.Flags().String("offline-for", "", "only machines that are offline for `DURATION`, such as 30d")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		f, err := a.fleet()
		if err != nil {
			return err
		}
		members := f.matching(strings.Join(args, ""))
		if *offlineFor != "" {
			if members, err = a.offlineFor(members, *offlineFor); err != nil {
				return err
			}
		}
		return a.print(&api.MemberList{View: f.View, Members: members}, func(t *text) {
			f.warnIfStale(t)
			if len(members) == 0 {
				t.line("No machine matches.")
				return
			}
			f.table(t, members)
		})
	}
	return cmd
}

// offlineFor keeps the members that the leader has not seen for the typed duration.
func (a *app) offlineFor(members []member, typed string) ([]member, error) {
	d, err := config.ParseDuration(typed)
	if err != nil || d < time.Minute {
		return nil, usageError("Use a minute or more, such as --offline-for=30d", "invalid duration %q", typed)
	}
	stale, err := call(a, api.ListStale, api.StaleRequest{ForMS: d.Milliseconds()})
	if err != nil {
		return nil, err
	}
	if stale.ListenedMS < stale.ForMS {
		a.note("the leader started %s and cannot know of longer absences", ago(stale.ListenedMS))
	}
	return filter(members, func(m member) bool {
		return slices.ContainsFunc(stale.Members, func(s api.StaleMember) bool { return s.ID == m.ID })
	}), nil
}

func (f *fleet) warnIfStale(t *text) {
	if f.leaderless() {
		t.line("%s This may be out of date.\n", yellow("No contact with the leader."))
	}
}

func state(word string) styled {
	switch word {
	case "failed":
		return red(word)
	case api.Offline:
		return yellow(word)
	}
	return plain(cmp.Or(word, "none"))
}

func (f *fleet) table(t *text, members []member) {
	rows := each(members, func(m member) []styled {
		return []styled{bold(f.name(m)), plain(f.role(m)), state(m.Status), configuration(m.Configuration),
			dim(lastSeen(m)), plain(m.Version), plain(strings.Join(labels(m), " "))}
	})
	t.table(rows, 1, "NAME", "ROLE", "STATUS", "CONFIGURATION", "LAST SEEN", "VERSION", "LABELS")
}

func (a *app) showCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "show [MACHINE]",
		Short: "Show one machine, or this one",
		Args:  takes(0, 1),
		RunE: func(_ *cobra.Command, args []string) error {
			f, err := a.fleet()
			if err != nil {
				return err
			}
			m, err := f.find(cmp.Or(strings.Join(args, ""), f.self.ID))
			if err != nil {
				return err
			}
			d := &api.MemberShow{View: f.View, Member: m}
			d.Queue, _ = call(a, api.ShowQueue, api.MachineRef{ID: m.ID}) // a learner has only its own history
			return a.print(d, func(t *text) { a.printMachine(t, f, d) })
		},
	}
}

func (a *app) printMachine(t *text, f *fleet, d *api.MemberShow) {
	m, history := d.Member, cmp.Or(d.Queue, &api.QueueShow{})
	f.warnIfStale(t)
	t.line("%s is %s.", bold(f.name(m)), state(pick(m.Status == api.Unknown, "in an unknown state", m.Status)))
	if m.ConfigurationError != "" {
		t.line("\n  Configuration %s: %s", configuration(m.Configuration), m.ConfigurationError)
	}
	if m.Configuration == plan.Failed || m.Configuration == plan.Unhealthy {
		if due := history.Entry.DueMS; due != nil && *due > 0 {
			t.line("  Next try in %s.", duration(*due))
		}
		t.line("  %s", f.onVoter(a, "To try again now", "pacectl apply "+f.arg(m)))
	}
	facts := [][]styled{
		{dim("Role"), plain(f.role(m))},
		{dim("Labels"), plain(strings.Join(labels(m), " "))},
		{dim("Configuration"), configuration(m.Configuration)},
		{dim("Now"), plain(m.Activity)},
		{dim("Last applied"), plain(m.Bundle)},
		{dim("Last seen"), plain(lastSeen(m))},
		{dim("Version"), plain(m.Version)},
		{dim("Platform"), plain(m.Platform)},
		{dim("Address"), plain(m.Endpoints.Fleet)},
		{dim("ID"), plain(m.ID)},
		{dim("Key"), plain(strings.Join(keyGroups(m.Key), " "))},
	}
	t.line("")
	t.table(filter(facts, func(row []styled) bool { return row[1].text != "" }), 2)
	if history.Output != "" {
		t.section("OUTPUT OF APPLY")
		for line := range strings.Lines(history.Output) {
			t.line("  %s", strings.TrimRight(line, "\r\n"))
		}
	}
	if len(history.Outcomes) > 0 {
		t.section("HISTORY")
		t.table(each(history.Outcomes, func(o api.QueueOutcome) []styled {
			return []styled{dim("  " + since(o.At)), plain(strings.TrimSuffix(o.Outcome+": "+o.Error, ": "))}
		}), 2)
	}
}

// onVoter suggests a command that only voters may run. On a learner, it says where to run it.
func (f *fleet) onVoter(a *app, purpose, command string) string {
	if f.self.Role == "learner" && f.Leader != nil {
		return purpose + ", run on " + api.Word(f.Leader.Name) + ": " + command
	}
	return purpose + ": " + a.hint(command)
}

// logSentences describes the entries of the audit log. {name} is the subject and {detail} the entry's detail.
var logSentences = map[string]string{
	"found":                 "{name} founded the fleet",
	"established":           "The fleet is established and no longer joins other fleets",
	"ask":                   "{name} asked to join",
	"approve":               "{name} was approved",
	"approve-auto":          "{name} was auto-approved",
	"pre-approve":           "{name} was approved in advance",
	"invite":                "Invite {detail} was created",
	"revoke-invite":         "Invite {detail} was revoked",
	"use-invite":            "{name} used invite {detail}",
	"withdraw-pre-approval": "The approval of {name} was withdrawn",
	"reject":                "{name} was rejected",
	"window":                "Auto-approve was set to {detail}",
	"forget":                "{name} was removed",
	"leave":                 "{name} left",
	"offline":               "{name} went offline",
	"role":                  "{name} changed role: {detail}",
	"move":                  "{name} moved to {detail}",
	"set":                   "{detail} was set",
	"recover":               "{name} recovered the fleet",
	"push":                  "{detail} was pushed",
	"apply-failed":          "{name} failed: {detail}",
	"hold":                  "{name} was held",
	"release":               "{name} was released",
	"queue-pause":           "The rollout was paused",
	"queue-resume":          "The rollout was resumed",
	"queue-reprovision":     "{name} was told to apply its configuration again",
}

func (a *app) logCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:        "log [MACHINE]",
		Short:      "Show what happened in the fleet, newest last",
		SuggestFor: []string{"audit", "events", "history"},
		Args:       takes(0, 1),
	}
	dates := cmd.Flags().Bool("time", false, "print dates instead of relative times")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		f, err := a.fleet()
		if err != nil {
			return err
		}
		log, err := fetch(a, api.GetAudit)
		if err != nil {
			return err
		}
		log.Entries = f.events(log.Entries)
		if len(args) > 0 {
			log.Entries = filter(log.Entries, func(e api.AuditEntry) bool {
				return refersTo(args[0], e.Subject, e.Name)
			})
			if _, err := f.find(args[0]); err != nil && len(log.Entries) == 0 {
				return err
			}
		}
		if log.Note != "" {
			a.note("%s", log.Note)
		}
		return a.print(log, func(t *text) {
			t.table(each(log.Entries, func(e api.AuditEntry) []styled {
				when := pick(*dates, time.Unix(e.At, 0).Format(time.DateTime), since(e.At))
				return []styled{dim(when), plain(cmp.Or(e.ByName, "-")), plain(logSentence(e))}
			}), 3, "WHEN", "BY", "WHAT")
		})
	}
	return cmd
}

// events adds join requests and offline machines to the audit log, and names the machines that have left.
func (f *fleet) events(log []api.AuditEntry) []api.AuditEntry {
	formerNames := map[string]string{}
	for i, e := range slices.Backward(log) {
		if e.Did == "forget" || e.Did == "leave" {
			formerNames[e.Subject] = logDetail(e)
		}
		log[i].Name = cmp.Or(e.Name, formerNames[e.Subject])
	}
	add := func(did, id, name string, ageMS int64) {
		log = append(log, api.AuditEntry{At: time.Now().Unix() - ageMS/1000, Did: did, Subject: id, Name: name})
	}
	for _, r := range f.Waiting {
		add("ask", r.ID, r.Name, r.AgeMS)
	}
	for _, m := range f.inState(api.Offline) {
		if m.HeardMS != nil {
			add("offline", m.ID, m.Name, *m.HeardMS)
		}
	}
	slices.SortStableFunc(log, func(x, y api.AuditEntry) int { return cmp.Compare(x.At, y.At) })
	return log
}

func logDetail(e api.AuditEntry) string {
	return strings.TrimSpace(strings.TrimPrefix(e.What, e.Subject))
}

func logSentence(e api.AuditEntry) string {
	sentence := cmp.Or(logSentences[e.Did], e.Did+": {name} {detail}")
	return strings.NewReplacer("{name}", cmp.Or(e.Name, e.Subject), "{detail}", logDetail(e)).Replace(sentence)
}
