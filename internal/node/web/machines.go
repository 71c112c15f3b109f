package web

import (
	"context"
	"net/http"
	"strconv"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
	"pace-node/internal/util/slicesx"
)

// serveMachines answers with an api.Listing. Every local account may read it.
// ?id= names machines, ?filter= selects them, and ?search= narrows the result; see api.MachineQuery.
// ?first=10 lists at most ten machines. Together with ?first=, ?labels adds the fleet's labels.
func (p *Page) serveMachines(w http.ResponseWriter, r *http.Request) {
	form := r.URL.Query()
	first, _ := strconv.Atoi(form.Get("first"))
	p.serveList(w, r, api.ListMachines.With(api.MachineQuery{
		Names: form["id"], Filters: form["filter"], Search: form.Get("search"),
		First: first, Labels: form.Has("labels"),
	}))
}

// serveFacts answers with an api.Listing that has the facts of the machine ?id=.
// Its route requires a signed-in user. Some facts are the output of a script, which only administrators may read.
func (p *Page) serveFacts(w http.ResponseWriter, r *http.Request) {
	query := api.MachineQuery{Names: []string{r.FormValue("id")}, Facts: []string{api.AllFacts}}
	p.serveList(w, r, api.ListFullMachines.With(query))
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
	all, err := api.ReadMachines(ctx, p.cfg.Node, api.ListMachines, api.MachineQuery{})
	if err != nil {
		return nil, err
	}

	removed := slicesx.Filter(all.Members, func(m api.MemberStatus) bool { return m.ID == id })
	name := func(m api.MemberStatus) string { return m.Name }
	warnings := api.Departure{Removed: removed}.EmptiedGroups(&status, all.Members, name)

	fleet := &client.Client{Node: p.cfg.Node, DialLeader: p.dialLeader}
	for _, way := range api.WaysBackIn(ctx, fleet.Send, status.FleetID) {
		warnings = append(warnings, "Note: "+way)
	}
	return warnings, nil
}

// serveList sends request to the node, and answers with the node's JSON unchanged.
func (p *Page) serveList(w http.ResponseWriter, r *http.Request, request api.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()

	p.listing.Lock() // Many open browser tabs must not make the node build many lists at once.
	list, err := p.cfg.Node(ctx, request)
	p.listing.Unlock()
	if err != nil {
		fail(w, http.StatusServiceUnavailable, err)
		return
	}
	w.Write(list)
}
