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
	attempt, _ := strconv.ParseInt(r.FormValue("attempt"), 10, 64)
	output, err := p.readOutput(r.Context(), r.FormValue("id"), attempt)
	if err != nil {
		// It is normal that a machine is offline. So the status is 200, and the error is in the JSON body.
		fail(w, http.StatusOK, err)
		return
	}
	writeJSON(w, output)
}

// readOutput fetches the output of one attempt or run. 0 is the latest.
func (p *Page) readOutput(ctx context.Context, id string, attempt int64) (api.Output, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	reader := p.readerFor(ctx, id)
	reader.Request.Attempt = attempt
	return reader.Read(ctx)
}

func (p *Page) readHistory(ctx context.Context, id string) (any, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return p.readerFor(ctx, id).History(ctx, 0) // from the beginning
}

// readRuns fetches the helper's recent runs for a machine.
func (p *Page) readRuns(ctx context.Context, id string) (api.QueueShow, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return api.ShowQueue.Call(ctx, p.cfg.Node, api.MachineRef{ID: id})
}

func (p *Page) readerFor(ctx context.Context, id string) *api.OutputReader {
	// If id is this machine, its node answers, even without a leader. Any other machine is asked through the leader.
	// If GetNode fails, self is empty, so the request goes to the leader.
	self, _ := api.GetNode.Call(ctx, p.cfg.Node, api.None{})
	fleetClient := &client.Client{Node: p.cfg.Node, DialLeader: p.dialLeader}
	return &api.OutputReader{Send: fleetClient.Send, Own: id == self.NodeID, Request: api.OutputRequest{ID: id}}
}
