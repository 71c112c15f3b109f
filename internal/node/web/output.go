package web

import (
	"context"
	"encoding/json"
	"net/http"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
)

// serveOutput answers with the Output of ?id=.
// It needs a session, because only administrators may read what scripts print.
func (p *Page) serveOutput(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()

	id := r.FormValue("id")
	self, _ := api.GetNode.Call(ctx, p.cfg.Node, api.None{}) // After an error, the leader is asked.
	fleet := &client.Client{Node: p.cfg.Node, DialLeader: p.dialLeader}
	reader := api.OutputReader{Send: fleet.Send, Own: id == self.NodeID, Request: api.OutputRequest{ID: id}}

	output, err := reader.Read(ctx)
	if err != nil { // An offline machine is normal, so the request itself succeeds.
		fail(w, http.StatusOK, err)
		return
	}
	json.NewEncoder(w).Encode(output)
}
