package provision

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/identity"
	"pace-node/internal/provision/queue"
	"pace-node/internal/wire"
)

const learnerNote = "a learner knows only its own configuration status"

// read answers list and show. A voter asks the leader first, because only the leader knows what is running.
func (s *Service) read(ctx context.Context, r wire.QueueRequest) (json.RawMessage, error) {
	view := s.node.Describe()
	if leader := s.node.LeaderID(); view.Mode == "voter" && leader != "" && leader != s.node.ID() {
		ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
		defer cancel()
		if answer, err := s.node.Call(ctx, leader, wire.VerbQueue, encode(r)); err == nil {
			return answer, nil
		}
	}
	if r.Op == "list" {
		return encode(s.list(view)), nil
	}
	return s.show(ctx, view, r.ID)
}

func (s *Service) list(view api.View) api.QueueList {
	v := s.node.View()
	out := api.QueueList{V: api.DocumentVersion, View: view, Entries: []api.QueueEntry{}}
	if v.Bool(fleet.SettingProvisionPaused) {
		out.Paused, out.Why, out.By = true, "an operator paused it", pausedBy(v)
	} else if problem := s.helperProblem(); view.Leads && problem != nil {
		out.Paused, out.Why = true, problem.Error()
	}
	if by := out.By; by != nil {
		who := api.Word(cmp.Or(by.ByName, by.By))
		out.Why += " (" + strings.TrimSuffix(who+": "+api.Sentence(by.Reason), ": ") + ")"
	}
	if view.Mode == "learner" {
		where := "a voter"
		if leader := s.node.LeaderID(); leader != "" {
			where = s.name(leader)
		}
		out.Note = learnerNote + ". To see all machines, run pacectl queue on " + where
	}
	for m := range v.Members() {
		e := s.entry(m)
		hasNews := e.State != queue.StateNone || e.Why != ""
		if hasNews && (view.Mode != "learner" || m.ID == s.node.ID()) {
			out.Entries = append(out.Entries, e)
		}
	}
	return out
}

func (s *Service) show(ctx context.Context, view api.View, id string) (json.RawMessage, error) {
	m, member := s.node.View().Member(id)
	self := id == s.node.ID()
	switch {
	case !member:
		return nil, notMember(id)
	case view.Mode == "learner" && !self:
		return nil, api.Refuse(learnerNote, "Run this on a voter. To find one, run: pacectl machines")
	}
	out := api.QueueShow{
		V: api.DocumentVersion, View: view, Entry: s.entry(m), Outcomes: []api.QueueOutcome{},
		BootID: m.Provision.BootID, Digest: m.Provision.ConfigDigest,
	}
	for _, o := range m.Provision.Outcomes {
		outcome := api.QueueOutcome{At: o.At, Outcome: o.Result, Stage: o.Stage, Error: o.Error}
		out.Outcomes = append(out.Outcomes, outcome)
	}
	if status := s.cfg.Agent.Status(); self && status.Wants {
		out.Wants = status.Why
	}
	if self && !view.Leads || view.Leads && m.Deployment.Tried.Serial != 0 {
		out.Output = s.cfg.Rollout.Output(ctx, id)
	}
	return encode(out), nil
}

// pausedBy returns who paused the rollout and why, or nil if the audit log no longer has it.
// The reason is in an entry of its own, after that of the setting.
func pausedBy(v *fleet.View) *api.QueuePause {
	reason := ""
	for _, e := range slices.Backward(v.Audit()) {
		if e.What == "queue-pause" {
			reason = e.Detail
		}
		if e.What == "set" && e.Detail == fleet.SettingProvisionPaused+"=true" {
			key, _ := identity.ParsePublicKey(e.By)
			m, _ := v.ByKey(key)
			return &api.QueuePause{By: e.By, ByName: m.Name, At: e.At, Reason: reason}
		}
	}
	return nil
}
