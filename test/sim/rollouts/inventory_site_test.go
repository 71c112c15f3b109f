package rollouts

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor/trust"
	"pace-node/internal/machine/config"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// This file has a fleet for the tests of "pacectl inventory". Its machines are called m00, m01 and so on.

const (
	exitFailed   = config.ExitFailed
	exitDeferred = config.ExitDeferred

	noAnswer = "no answer" // see describeValues
	badValue = "bad"       // makes inventorySite.app fail
)

// inventorySite is a site whose bundle reads the machines' values.
type inventorySite struct {
	*copiesSite
	app change
	saw map[*host][]string // the values of each apply of app; site.mu guards it
}

// runWithInventory runs f on a fleet that has no helper, bundle or inventory yet.
func runWithInventory(t *testing.T, voters, learners int, f func(*inventorySite)) {
	run(t, voters, learners, func(base *site) { f(newInventorySite(base)) })
}

func newInventorySite(base *site) *inventorySite {
	s := &inventorySite{copiesSite: newCopiesSite(base), saw: map[*host][]string{}}
	s.app = change{name: "app", apply: failsIf(func(h *host) bool {
		values := readValues(h.variables("PACE_")["PROVISIONED"])
		s.saw[h] = append(s.saw[h], describeValues(values))
		return slices.Contains(slices.Collect(maps.Values(values)), badValue)
	})}
	return s
}

// inventoryWithAndWithoutBundle runs f on two fleets. Only one of them has the bundle app.
func inventoryWithAndWithoutBundle(t *testing.T, voters, learners int, f func(*inventorySite)) {
	t.Run("without a bundle", func(t *testing.T) { runWithInventory(t, voters, learners, f) })
	t.Run("with a bundle", func(t *testing.T) {
		runWithInventory(t, voters, learners, func(s *inventorySite) {
			s.rollOut(s.app)
			f(s)
		})
	})
}

// describeValues returns a text such as "a=1 b=2".
func describeValues(values map[string]string) string {
	if values == nil {
		return noAnswer
	}
	var words []string
	for _, key := range slices.Sorted(maps.Keys(values)) {
		words = append(words, key+"="+values[key])
	}
	return strings.Join(words, " ")
}

func (h *host) values() string { return describeValues(readValues(h.Path("provisioned/current"))) }

// inventoryArguments returns the command line for a file. In table, a space stands for a line break.
func (s *site) inventoryArguments(table string, flags ...string) []string {
	file := s.TempFile(strings.ReplaceAll(table, " ", "\n") + "\n")
	return slices.Concat([]string{"inventory", file}, s.keyFlag(), flags)
}

// keyFlag returns no flag after dropKey.
func (s *site) keyFlag() []string {
	if s.key.File == "" {
		return nil
	}
	return []string{"--key=" + s.key.File}
}

func (s *site) startInventory(table string, flags ...string) *command {
	return s.pacectl(s.inventoryArguments(table, append(flags, "--yes")...)...)
}

// deliver runs "pacectl inventory --yes", and returns its output.
func (s *site) deliver(status int, table string, flags ...string) string {
	s.Helper()
	return s.wantExit(s.startInventory(table, flags...), status)
}

// deliverInPerson is deliver for a person who answers the question with yes.
func (s *site) deliverInPerson(status int, table string) string {
	s.Helper()
	return s.wantExit(s.confirmAfter(func() {}, "yes", s.inventoryArguments(table)...), status)
}

// interrupt runs an inventory command whose login ends after so many batches.
func (s *site) interrupt(batches int, table string, flags ...string) {
	s.Helper()
	c := s.startInventory(table, flags...)
	c.intercept = func(node api.Caller) api.Caller {
		return func(ctx context.Context, request api.Request) ([]byte, error) {
			if request.Name == api.SetRows.Name() {
				if batches--; batches < 0 {
					return switchedOff(ctx, request)
				}
			}
			return node(ctx, request)
		}
	}
	s.wantExit(c, config.ExitNoAnswer)
}

// wantValues checks the values on the disk of h. If h has a bundle, its last apply must have seen them too.
func (s *inventorySite) wantValues(h *host, want string) {
	s.Helper()
	if got := h.values(); got != want {
		s.Errorf("%s has stored %.200q, want %.200q", h.Name, got, want)
	}
	if saw := s.applied(h); len(saw) > 0 && saw[len(saw)-1] != want {
		s.Errorf("the applies on %s have seen %.200q, want the last to see %.200q", h.Name, saw, want)
	}
}

// wantValuesOnceUpToDate is wantValues at the first moment at which h is shown as up to date.
func (s *inventorySite) wantValuesOnceUpToDate(h *host, want string) {
	s.Helper()
	s.wantState(planner.UpToDate, h)
	s.wantValues(h, want)
}

// wantToStayBehind checks for longer than a discovery round that h keeps its values, and is not shown as up to date.
func (s *inventorySite) wantToStayBehind(h *host, values string) {
	s.Helper()
	applies := len(s.applied(h))
	for range 8 {
		if state := s.status(h).Configuration; state == planner.UpToDate || h.values() != values {
			s.Fatalf("%s is %s with %.200q, want it to wait with %.200q", h.Name, state, h.values(), values)
		}
		s.wait(10 * time.Second)
	}
	s.Equal(len(s.applied(h)), applies)
}

// applied returns the values that each apply on h has seen.
func (s *inventorySite) applied(h *host) (values []string) {
	s.locked(func() { values = slices.Clone(s.saw[h]) })
	return values
}

// rename restarts h under another name.
func (s *inventorySite) rename(h *host, name string) {
	s.restart(h, sim.Named(name))
	s.until(patience, func() bool { return s.status(h).Name == name })
}

// dropKey makes this a fleet without a signing key.
func (s *inventorySite) dropKey() {
	for _, h := range s.hosts {
		s.Must(trust.Locate(h.Dir).Distrust(s.Context(), s.key.Public.Fingerprint()))
	}
	s.key.File = ""
}

// addInvited adds a learner whose invite assigns a role.
func (s *inventorySite) addInvited(name, role string) *host {
	h := s.bootInvited(s.inviteAs(role), role, sim.Named(name))
	s.until(patience, h.Follows(s.leader().Machine))
	return h
}
