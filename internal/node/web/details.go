package web

import (
	"bytes"
	"net/http"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
	"pace-node/internal/util/async"
)

// serveMachine sends the private details of the machine ?id=, and sends them again whenever they change.
// Each line is a JSON object with one key: facts, runs (api.QueueShow), output or journal (api.MachineHistory).
//
// The answer stays open, because the page must not send its session's token on a timer. If an ssh tunnel drops,
// another account could listen on its port, and would get the token.
func (p *Page) serveMachine(w http.ResponseWriter, r *http.Request) {
	stream := &detailStream{page: p, request: r, out: w, sent: map[string][]byte{}}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // It fails only for a writer without deadlines.
	for p.sessions.remaining(r) > 0 {
		stream.update()
		// The pause limits the traffic to a machine with a long output.
		pause := max(time.Second, time.Duration(stream.fetchedBytes)*time.Second/stateRate)
		if !async.Sleep(r.Context(), pause) {
			return
		}
	}
}

// readsPerChange is how often a stream reads the details after a change. The fleet logs a run before it starts,
// so the first read may come too early.
const readsPerChange = 3

// detailStream is one answer of serveMachine. While the fleet is idle, it sends no request to the machine.
type detailStream struct {
	page    *Page
	request *http.Request
	out     http.ResponseWriter

	seen      progress
	readsLeft int
	isRunning bool // the machine's scripts may print more

	sent         map[string][]byte // the latest line for each key
	fetchedBytes int               // by the latest update
}

// progress changes whenever a machine may have new details.
type progress struct {
	revision uint64
	presence api.Presence
	state    planner.State
}

func (s *detailStream) update() {
	ctx := s.request.Context()
	id := s.request.FormValue("id")
	s.fetchedBytes = 0

	// After an error the list is empty. The page learns of that error from its other requests.
	query := api.MachineQuery{Names: []string{id}, Facts: []string{api.AllFacts}}
	list, _ := s.page.list(ctx, api.ListFullMachines, query)
	var machine api.MemberStatus
	for _, m := range list.Members {
		if m.ID == id {
			machine = m
		}
	}
	isFirst := len(s.sent) == 0
	s.send("facts", machine.Facts, nil)
	if now := (progress{list.View.Revision, machine.Status, machine.Configuration}); now != s.seen || isFirst {
		s.seen = now
		s.readsLeft = readsPerChange
	}

	readsAll := s.readsLeft > 0
	if readsAll {
		s.readsLeft--
		runs, err := s.page.readRuns(ctx, id)
		s.send("runs", runs, err)
	}
	if readsAll || s.isRunning {
		output, err := s.page.readOutput(ctx, id, 0)
		s.send("output", output, err)
		readsAll = readsAll || !output.Running // The history now has the result.
		s.isRunning = output.Running
	}
	if readsAll {
		history, err := s.page.readHistory(ctx, id)
		s.send("journal", history, err)
	}
}

// send writes one line, unless the browser has it already. It is normal that a machine is offline, so an error takes
// the place of the document.
func (s *detailStream) send(key string, document any, err error) {
	if err != nil {
		document = errorDocument(err)
	}
	line := encode(map[string]any{key: document})

	s.fetchedBytes += len(line)
	if !bytes.Equal(line, s.sent[key]) && s.page.sessions.remaining(s.request) > 0 {
		s.sent[key] = line
		s.out.Write(line)
		_ = http.NewResponseController(s.out).Flush() // If the browser has gone, the request's context ends.
	}
}
