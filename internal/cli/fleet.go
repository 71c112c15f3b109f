package cli

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/config"
	fleetstate "pace-node/internal/fleet"
	"pace-node/internal/selector"
)

type member = api.MemberStatus

// fleet is the fleet's status, with its members sorted by name.
type fleet struct {
	*api.FleetStatus
	self    member         // the machine whose node sent this status
	nameUse map[string]int // how many members have each name, in lower case

	leaderAhead time.Duration // the leader's clock minus this computer's; 0 if the leader has not answered

	factsAllowed bool // see allowFacts
}

func (a *app) fleet() (*fleet, error) {
	status, err := fetch(a, api.GetOverview)
	if err != nil {
		return nil, err
	}

	f := &fleet{FleetStatus: status, nameUse: map[string]int{}}
	if status.LeaderClockMS != 0 {
		f.leaderAhead = time.UnixMilli(status.LeaderClockMS).Sub(a.now())
	}

	slices.SortStableFunc(f.Members, func(x, y member) int { return cmp.Compare(x.Name, y.Name) })
	for _, m := range f.Members {
		f.nameUse[strings.ToLower(m.Name)]++
		if m.Self {
			f.self = m
		}
	}
	a.addLastLines(f)
	return f, nil
}

// addLastLines adds what the failed scripts printed last. Only administrators may read that, so an error is ignored.
func (a *app) addLastLines(f *fleet) {
	bundleFailed := func(m member) bool { return m.BundleFailed }
	if isLearner(f.self) || !slices.ContainsFunc(f.Members, bundleFailed) {
		return
	}
	lines, err := fetch(a, api.GetLastLines)
	if err != nil {
		return
	}

	for i, m := range f.Members {
		if m.BundleFailed {
			f.Members[i].LastLine = lines.Machines[m.ID]
		}
	}
}

// cause says why m is not up to date, for example with the error of its apply script. It may return "".
func cause(m member) string {
	why := withLastLine(m.ConfigurationError, m.LastLine)
	if m.Deferral != "" {
		why += ". It is also deferred: " + m.Deferral
	}
	return why
}

// withLastLine adds to a failure's text what the script printed last, if that is known.
func withLastLine(failure, line string) string {
	if line == "" {
		return failure
	}
	return failure + ". Last line: “" + line + "”"
}

// member fetches the fleet and finds one machine in it.
func (a *app) member(word string) (*fleet, member, error) {
	f, err := a.fleet()
	if err != nil {
		return nil, member{}, err
	}
	m, err := f.find(word)
	return f, m, err
}

// find returns the one member that word refers to. Machines choose their own names, so it is an error if several match.
// The exception is an exact id of 32 or more characters, which nobody would mean as a name.
func (f *fleet) find(word string) (member, error) {
	found := filter(f.Members, func(m member) bool { return selector.RefersTo(word, m.ID, m.Name) })
	const usualID = 32
	exact := slices.IndexFunc(found, func(m member) bool { return m.ID == word })
	if exact >= 0 && len(word) >= usualID {
		return found[exact], nil
	}
	if len(found) == 1 {
		return found[0], nil
	}

	if len(found) > 1 {
		return member{}, f.ambiguous(word, found)
	}

	hint := "To list the machines, run: pacectl machines"
	if similar := f.similar(word); len(similar) > 0 {
		hint = "Did you mean " + strings.Join(similar[:min(len(similar), 3)], " or ") + "?"
	}
	return member{}, refusal("unknown-machine", hint, "there is no machine %q", word)
}

// ambiguous is the error for a word that refers to several members.
func (f *fleet) ambiguous(word string, found []member) error {
	hint := "Use one of their ids: " + list(each(found, func(m member) string {
		if m.Status == api.Offline {
			return api.Word(m.ID) + " (offline, last seen: " + lastSeen(m) + ")"
		}
		return api.Word(m.ID) + " (" + m.Status.String() + ")"
	}))
	if old := f.replaced(found); len(old) > 0 {
		hint += ". If the machine was reinstalled, remove its old id: pacectl remove " + f.arg(old[0])
	}
	return &api.Failure{Code: "ambiguous", Exit: config.ExitUsage,
		Reason: word + " matches " + count(len(found), "machine"), Remedy: hint}
}

// replaced returns the offline members whose name an online member has too, as after a reinstall.
// A machine can take any name, so only the operator can decide to remove one.
func (f *fleet) replaced(members []member) []member {
	online := map[string]bool{}
	for _, m := range f.inState(api.Online) {
		online[strings.ToLower(m.Name)] = m.Name != ""
	}
	return filter(members, func(m member) bool { return m.Status == api.Offline && online[strings.ToLower(m.Name)] })
}

// similar returns the names closest to a mistyped word. It borrows cobra's suggestions for commands.
func (f *fleet) similar(word string) []string {
	names := &cobra.Command{SuggestionsMinimumDistance: 1}
	for _, m := range f.Members {
		names.AddCommand(&cobra.Command{Use: f.arg(m), Run: func(*cobra.Command, []string) {}})
	}

	if closest := names.SuggestionsFor(word); len(closest) > 0 {
		return closest
	}
	names.SuggestionsMinimumDistance = 2
	return names.SuggestionsFor(word)
}

func (f *fleet) uniqueName(m member) bool {
	readsAsName := m.Name != "" && !selector.IsFilter(m.Name) && !selector.LooksLikeID(m.Name)
	return readsAsName && f.nameUse[strings.ToLower(m.Name)] == 1
}

// name returns a machine's name for display. If the name is ambiguous, the start of the id follows it.
func (f *fleet) name(m member) string {
	if f.uniqueName(m) {
		return m.Name
	}
	return strings.TrimSpace(m.Name + " (" + m.ID[:min(len(m.ID), selector.MinPrefix)] + ")")
}

// arg returns a machine's name or id as an argument for a suggested command. It is safe in a shell.
func (f *fleet) arg(m member) string {
	if f.uniqueName(m) && api.Pasteable(m.Name) {
		return m.Name
	}
	return api.Word(m.ID)
}

func (f *fleet) role(m member) string {
	if f.Leader != nil && f.Leader.ID == m.ID {
		return string(m.Role) + ", leader"
	}
	if m.Role == fleetstate.RoleVoterPending {
		return "becoming a voter"
	}
	return string(m.Role)
}

func labels(m member) []string {
	return fleetstate.LabelWords(m.Labels)
}

func lastSeen(m member) string {
	if m.HeardMS == nil {
		return "unknown"
	}
	if m.Status == api.Online {
		return "now"
	}
	return ago(*m.HeardMS)
}

func (a *app) completeMachine(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	if a.via.Host != "" || a.prepare(cmd, nil) != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	f, err := a.fleet()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}

	names := each(f.Members, f.arg)
	if cmd.GroupID == "Join" {
		names = each(f.Waiting, requestName)
	}
	return filter(names, api.Pasteable), cobra.ShellCompDirectiveNoFileComp
}
