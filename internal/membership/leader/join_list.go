package leader

// This file shows the join requests to an operator.

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/enrollment"
)

// returnTime is how long the waiting machines need to ask again, after a restart or an election has emptied the list.
// They retry at least every five seconds, and one attempt may still go to the previous leader.
const returnTime = 15 * time.Second

var decisionNames = map[enrollment.Decision]string{
	enrollment.Waiting: api.DecisionWaiting, enrollment.Approved: api.DecisionApproved,
	enrollment.ApprovedAuto: api.DecisionAuto, enrollment.Rejected: api.DecisionRejected,
}

// ListJoins returns the join requests.
func (s *Service) ListJoins(ctx context.Context, _ api.Sender, _ api.None) (api.EnrollList, error) {
	term, err := s.Term(ctx)
	if err != nil {
		return api.EnrollList{}, err
	}
	return term.Joins.List(), nil
}

// List returns the join requests, and the state of auto-approve.
func (j *Joins) List() api.EnrollList {
	j.mu.Lock()
	defer j.mu.Unlock()

	now := time.Now()
	out := api.EnrollList{
		V: api.DocumentVersion, FleetID: j.manager.Status().FleetID, Full: j.list.Full(), Rows: []api.JoinRequest{},
	}
	out.ReturningMS = max(0, returnTime-now.Sub(j.term.Began)).Milliseconds()
	if left, since, open := j.list.AutoApprove(now); open {
		// The API calls auto-approve a window, which is armed while it is on.
		out.Window = api.AutoApprove{Armed: true, LeftMS: left.Milliseconds(), ArmedAt: since.Unix()}
	}

	for _, row := range j.list.Rows(now) {
		out.Rows = append(out.Rows, describeRequest(row))
	}
	return out
}

func describeRequest(row enrollment.Row) api.JoinRequest {
	request := api.JoinRequest{
		Decision: decisionNames[row.Decision], ID: row.ID, Key: row.Key.String(),
		Name: row.Name, Platform: row.Platform, Version: row.Version,
		Endpoint: row.Endpoint, Source: row.Source.String(),
		AgeMS: row.Age.Milliseconds(), HeardMS: row.Heard.Milliseconds(), Attempts: uint64(row.Attempts),
		AddressDiffers: row.EndpointDiffers,
	}

	if row.NameTakenBy != "" {
		request.NameTakenBy = &api.NameClash{ID: row.NameTakenBy, HeardMS: api.MillisecondsSince(row.NameHeard)}
	}
	if !row.AutoSince.IsZero() {
		request.ArmedAt = row.AutoSince.Unix()
	}
	return request
}
