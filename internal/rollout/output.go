package rollout

import (
	"context"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
)

// outputTimeout leaves a slow link the time for one piece of output.
const outputTimeout = 20 * time.Second

// GetOutput fetches a piece of what a machine's scripts have printed. Only the leader can ask other machines.
func (s *Service) GetOutput(ctx context.Context, _ api.Sender, request api.OutputRequest) (executor.Chunk, error) {
	if _, member := s.node.View().Member(request.ID); !member {
		return executor.Chunk{}, api.Refuse("there is no such machine", "To list the machines, run: pacectl machines")
	}
	name := s.name(request.ID)
	hint := "Each machine keeps its own output. Try again later, or run on " + name + ": sudo pacectl output"
	if !s.connected(request.ID) {
		return executor.Chunk{}, api.Busy(name+" is offline", hint)
	}

	ctx, cancel := context.WithTimeout(ctx, outputTimeout)
	defer cancel()
	query := executor.OutputQuery{Attempt: request.Attempt, From: request.From}
	answer, err := s.order(ctx, request.ID, order{Kind: orderLog, Log: query})
	if err != nil {
		cause := api.Sentence(fmt.Sprintf("%.400s", err))
		return executor.Chunk{}, api.Busy("cannot get the output of "+name+": "+cause, hint)
	}
	return answer.Log, nil
}

// GetOwnOutput is GetOutput for this machine. It needs no leader, because a bundle may have cut the machine off.
func (s *Service) GetOwnOutput(ctx context.Context, _ api.Sender, request api.OutputRequest) (executor.Chunk, error) {
	return s.readLog(ctx, executor.OutputQuery{Attempt: request.Attempt, From: request.From})
}

func (s *Service) readLog(ctx context.Context, query executor.OutputQuery) (executor.Chunk, error) {
	query.Fleet = s.node.View().FleetID()
	return s.runner.Output(ctx, query)
}
