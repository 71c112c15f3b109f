package web

import (
	"context"
	"net/http"

	"pace-node/internal/api"
)

// serveFacts answers with the FactsList of ?id=, or null. It needs a session, because a script prints some facts.
func (p *Page) serveFacts(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()
	list, err := p.cfg.Node(ctx, api.ListFacts.With(api.FactsQuery{IDs: []string{r.FormValue("id")}}))
	if err != nil {
		list = []byte("null")
	}
	w.Write(list)
}
