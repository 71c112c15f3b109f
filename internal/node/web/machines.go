package web

import (
	"context"
	"net/http"
	"strconv"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
	"pace-node/internal/api/describe"
	"pace-node/internal/formation"
	"pace-node/internal/planner"
	"pace-node/internal/util/slicesx"
)

// machineList is the part of an api.Listing that the page shows.
type machineList struct {
	Leader  *api.Machine       `json:"leader"`
	Members []describedMachine `json:"members"`
	Total   int                `json:"total"` // of all selected machines, if only the first were requested
	Labels  []string           `json:"labels,omitempty"`
}

// describedMachine has the words and the actions that the page shows for a machine. The page derives none itself.
type describedMachine struct {
	api.MemberStatus
	describe.Machine
}

// serveMachines answers with a machineList. Every local account may read it.
// ?id= names machines, ?filter= selects them, and ?search= narrows the result; see api.MachineQuery.
// ?first=10 lists at most ten machines. Together with ?first=, ?labels adds the fleet's labels.
func (p *Page) serveMachines(w http.ResponseWriter, r *http.Request) {
	form := r.URL.Query()
	first, _ := strconv.Atoi(form.Get("first"))
	list, err := p.list(r.Context(), api.ListMachines, api.MachineQuery{
		Names: form["id"], Filters: form["filter"], Search: form.Get("search"),
		First: first, Labels: form.Has("labels"),
	})
	if err != nil {
		fail(w, http.StatusServiceUnavailable, err)
		return
	}

	// A learner stores no results of attempts, so it needs the leader's answer.
	lacksResults := list.View.Mode == formation.Learner && (list.Leader == nil || list.Source != list.Leader.ID)
	out := machineList{Leader: list.Leader, Labels: list.Labels, Members: []describedMachine{}}
	for _, m := range list.Members {
		described := describe.All(&m)
		if lacksResults && m.Configuration == planner.Unconfigured {
			described.State.Text = "unknown"
		}
		out.Members = append(out.Members, describedMachine{m, described})
	}
	if list.Summary != nil {
		out.Total = list.Summary.Machines
	}
	writeJSON(w, out)
}

// serveRemoval answers with the warnings that the user must read before removing the machine ?id=.
func (p *Page) serveRemoval(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()

	warnings, err := p.removalWarnings(ctx, r.FormValue("id"))
	if err != nil {
		fail(w, http.StatusServiceUnavailable, err)
		return
	}
	writeJSON(w, map[string][]string{"warnings": warnings})
}

func (p *Page) removalWarnings(ctx context.Context, id string) ([]string, error) {
	status, err := api.GetOverview.Call(ctx, p.cfg.Node, api.None{})
	if err != nil {
		return nil, err
	}
	named, err := api.ReadMachines(ctx, p.cfg.Node, api.ListMachines, api.MachineQuery{Names: []string{id}})
	if err != nil {
		return nil, err
	}

	warnings := []string{}
	removed := slicesx.Filter(named.Members, func(m api.MemberStatus) bool { return m.ID == id })
	if removal := (api.Departure{Removed: removed}); removal.LeavesEarlierStage(&status) {
		all, err := api.ReadMachines(ctx, p.cfg.Node, api.ListMachines, api.MachineQuery{})
		if err != nil {
			return nil, err
		}
		name := func(m api.MemberStatus) string { return m.Name }
		warnings = append(warnings, removal.EmptiedGroups(&status, all.Members, name)...)
	}

	fleet := &client.Client{Node: p.cfg.Node, DialLeader: p.dialLeader}
	for _, way := range api.WaysBackIn(ctx, fleet.Send, status.FleetID) {
		warnings = append(warnings, "Note: "+way)
	}
	return warnings, nil
}

// list asks the node for one part of a list of machines.
func (p *Page) list(
	ctx context.Context, op api.Op[api.MachineQuery, api.Listing], query api.MachineQuery,
) (api.Listing, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	p.listing.Lock() // Many open browser tabs must not make the node build many lists at once.
	defer p.listing.Unlock()
	return op.Call(ctx, p.cfg.Node, query)
}
