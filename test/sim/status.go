package sim

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing/synctest"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
)

// Ask requests an operation as m's administrator. It must succeed.
func Ask[In, Out any](m *Machine, op api.Op[In, Out], request In) Out {
	m.sim.Helper()
	answer, err := op.Call(m.sim.Context(), m.API().AsAdmin, request)
	m.sim.Must(err)
	return answer
}

// Status returns what pacectl node shows.
func (m *Machine) Status() api.NodeStatus {
	return Ask(m, api.GetNode, api.None{})
}

// Fleet returns what --cluster-status shows.
func (m *Machine) Fleet() api.FleetStatus {
	status := Ask(m, api.GetFleet, api.None{})
	status.Members = Ask(m, api.ListMachines, api.MachineQuery{Own: true}).Members
	return status
}

// FleetID returns the id of m's fleet.
func (m *Machine) FleetID() string { return m.View().FleetID() }

// StatusOf returns how m shows a member.
func (m *Machine) StatusOf(member *Machine) api.MemberStatus {
	return find(m.Fleet().Members, func(s api.MemberStatus) bool { return s.ID == member.ID() })
}

// Entry returns a member's entry in m's state.
func (m *Machine) Entry(member *Machine) fleet.Member {
	entry, _ := m.View().Member(member.ID())
	return entry
}

// Requests returns m's list of join requests. It is empty unless m leads.
func (m *Machine) Requests() api.EnrollList {
	list, _ := api.ListJoins.Call(m.sim.Context(), m.API().AsAdmin, api.None{})
	return list
}

// RequestOf returns the joiner's entry in m's list of join requests.
func (m *Machine) RequestOf(joiner *Machine) api.JoinRequest {
	id, key := joiner.ID(), joiner.Key().String()
	return find(m.Requests().Rows, func(r api.JoinRequest) bool { return r.ID == id && r.Key == key })
}

// QueueList returns the provisioning queue as m shows it.
func (m *Machine) QueueList() api.QueueList { return Ask(m, api.ListQueue, api.None{}) }

// QueueEntry returns a member's entry in QueueList.
func (m *Machine) QueueEntry(member *Machine) api.QueueEntry {
	return find(m.QueueList().Entries, func(e api.QueueEntry) bool { return e.ID == member.ID() })
}

// Query returns whether m wants to be provisioned.
func (m *Machine) Query() wire.QueryAnswer {
	answer, err := m.API().ProvisionAgent.Query(m.sim.Context(), api.None{})
	m.sim.Must(err)
	return answer
}

// Summary returns what m announces about its fleet.
func (m *Machine) Summary() wire.Summary {
	answer, err := m.API().FleetSummary(m.sim.Context(), Admin, [32]byte{})
	m.sim.Must(err)
	return answer.Summary
}

// MetricsPage returns m's /metrics.
func (m *Machine) MetricsPage() string {
	w := httptest.NewRecorder()
	m.Metrics().Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	return w.Body.String()
}

// Metric returns the value of a series, which is named with its labels.
func (m *Machine) Metric(series string) (value float64) {
	m.sim.Helper()
	_, rest, _ := strings.Cut(m.MetricsPage(), "\n"+series+" ")
	if _, err := fmt.Sscan(rest, &value); err != nil {
		m.sim.Fatalf("%s has no series %s", m.Name, series)
	}
	return value
}

// Increase returns by how much a metric grows while f runs.
func (m *Machine) Increase(series string, f func()) float64 {
	m.sim.Helper()
	before := m.Metric(series)
	f()
	synctest.Wait()
	return m.Metric(series) - before
}

// find returns the first match, or the zero value.
func find[T any](list []T, match func(T) bool) (found T) {
	if i := slices.IndexFunc(list, match); i >= 0 {
		return list[i]
	}
	return found
}

// HasProblem checks that m's status lists a problem with this id, whose text or advice contains all parts.
func (m *Machine) HasProblem(id string, parts ...string) Check {
	return func() bool {
		return slices.ContainsFunc(Ask(m, api.GetOverview, api.None{}).Verdict.Problems, func(p api.Problem) bool {
			isMissing := func(part string) bool { return !strings.Contains(p.Detail+" "+p.Remedy, part) }
			return p.ID == id && !slices.ContainsFunc(parts, isMissing)
		})
	}
}

// Sees checks that m shows a member as online.
func (m *Machine) Sees(member *Machine) Check {
	return func() bool { return m.StatusOf(member).Status == api.Online }
}
