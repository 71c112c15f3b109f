package web

import (
	"context"
	"net/http"
	"strconv"

	"pace-node/internal/api"
)

// serveMachines answers with a Listing: of each ?id=, or of the ?first= machines that pass ?search= and each
// ?filter=. With ?labels, it adds the fleet's labels. Every local account may read it.
func (p *Page) serveMachines(w http.ResponseWriter, r *http.Request) {
	form := r.URL.Query()
	first, _ := strconv.Atoi(form.Get("first"))
	p.serveList(w, r, api.ListMachines.With(api.MachineQuery{
		Names: form["id"], Filters: form["filter"], Search: form.Get("search"),
		First: first, Labels: form.Has("labels"),
	}))
}

// serveFacts answers with a Listing that has the facts of ?id=. It needs a session, because a script prints some.
func (p *Page) serveFacts(w http.ResponseWriter, r *http.Request) {
	query := api.MachineQuery{Names: []string{r.FormValue("id")}, Facts: []string{api.AllFacts}}
	p.serveList(w, r, api.ListFullMachines.With(query))
}

func (p *Page) serveList(w http.ResponseWriter, r *http.Request, request api.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()

	p.listing.Lock()
	list, err := p.cfg.Node(ctx, request)
	p.listing.Unlock()
	if err != nil {
		fail(w, http.StatusServiceUnavailable, err)
		return
	}
	w.Write(list)
}
