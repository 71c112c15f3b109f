package rollout

import (
	"context"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/messages"
	"pace-node/internal/util/display"
)

const (
	// outputTimeout leaves a slow link the time for one piece of output.
	outputTimeout = 20 * time.Second
	// tailTimeout is short, because "pacectl show" must also work for a machine that does not answer.
	tailTimeout = 2500 * time.Millisecond
	// maxTail limits what a hacked machine can add to "pacectl show", in bytes.
	maxTail = 16 << 10
)

// GetOutput fetches a piece of what a machine's scripts have printed. It must run on the leader,
// because it sends an order: a request that machines accept only from their leader.
func (s *Service) GetOutput(ctx context.Context, _ api.Sender, request api.OutputRequest) (messages.Chunk, error) {
	if _, isMember := s.node.View().Member(request.ID); !isMember {
		return messages.Chunk{}, api.Refuse("there is no such machine", "To list the machines, run: pacectl machines")
	}
	name := s.name(request.ID)
	hint := "Each machine keeps its own output. Try again later, or run on " + name + ": sudo pacectl output"
	if !s.node.Connected(request.ID) {
		return messages.Chunk{}, api.Busy(name+" is offline", hint)
	}

	ctx, cancel := context.WithTimeout(ctx, outputTimeout)
	defer cancel()
	answer, err := api.OrderOutput.Send(ctx, s.node, request.ID, request.Query())
	if err != nil {
		// The error's text may come from the other machine. So cut it to 400 characters, and escape it.
		cause := display.Sentence(fmt.Sprintf("%.400s", err))
		return messages.Chunk{}, api.Busy("cannot ask "+name+": "+cause, hint)
	}
	return answer, nil
}

// AddOutputTail adds the end of what a machine's latest attempt printed, the last result of its check script, and the
// data that it has set aside. All are empty if the machine does not answer.
// On a node that does not lead, it works only for that node's own machine. The output is not escaped.
func (s *Service) AddOutputTail(ctx context.Context, id string, out *api.QueueShow) {
	ctx, cancel := context.WithTimeout(ctx, tailTimeout)
	defer cancel()

	query := messages.OutputQuery{Tail: true}
	var chunk messages.Chunk // It stays empty after an error.
	if id == s.node.ID() {
		// Read directly, because an order would fail unless this node leads.
		chunk, _ = s.cfg.Agent.ReadOutput(ctx, query)
	} else {
		chunk, _ = api.OrderOutput.Send(ctx, s.node, id, query)
	}
	out.Output = string(chunk.Text[max(0, len(chunk.Text)-maxTail):])
	out.Check = chunk.Check
	out.SetAside = messages.SideEffects{SetAside: chunk.SetAside}.Cleaned().SetAside
}
