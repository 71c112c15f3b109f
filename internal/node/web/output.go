package web

import (
	"context"
	"net/http"
	"strconv"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
)

// serveOutput answers with what the scripts of attempt ?attempt= have printed on the machine ?id=.
// Only administrators may read what scripts print, so its route must be wrapped in p.signedIn.
func (p *Page) serveOutput(w http.ResponseWriter, r *http.Request) {
	p.askMachine(w, r, func(ctx context.Context, reader *api.OutputReader) (any, error) {
		reader.Request.Attempt, _ = strconv.ParseInt(r.FormValue("attempt"), 10, 64) // 0 is the latest.
		return reader.Read(ctx)
	})
}

// serveHistory answers with the api.MachineHistory of the machine ?id=. Its route needs p.signedIn too.
func (p *Page) serveHistory(w http.ResponseWriter, r *http.Request) {
	p.askMachine(w, r, func(ctx context.Context, reader *api.OutputReader) (any, error) {
		return reader.History(ctx, 0) // from the beginning
	})
}

// askMachine answers with what read fetches from the machine that ?id= names.
func (p *Page) askMachine(
	w http.ResponseWriter, r *http.Request, read func(context.Context, *api.OutputReader) (any, error),
) {
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()

	id := r.FormValue("id")
	// If id is this machine, its node answers, even without a leader. Any other machine is asked through the leader.
	// If GetNode fails, self is empty, so the request goes to the leader.
	self, _ := api.GetNode.Call(ctx, p.cfg.Node, api.None{})
	fleetClient := &client.Client{Node: p.cfg.Node, DialLeader: p.dialLeader}
	reader := api.OutputReader{Send: fleetClient.Send, Own: id == self.NodeID, Request: api.OutputRequest{ID: id}}

	document, err := read(ctx, &reader)
	if err != nil {
		// It is normal that a machine is offline. So the status is 200, and the error is in the JSON body.
		fail(w, http.StatusOK, err)
		return
	}
	writeJSON(w, document)
}
