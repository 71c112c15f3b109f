package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

const (
	electionTimeout = 10 * time.Second // several times as long as an election
	electionPoll    = 500 * time.Millisecond
	dialTimeout     = 5 * time.Second
	maxRedirects    = 2 // to the leader, and once more if leadership has just moved
)

// call sends one request to the node. It follows redirects to the leader, and waits for an election to end.
func (a *app) call(verb wire.Verb, payload []byte) ([]byte, error) {
	deadline := time.Now().Add(electionTimeout)
	for {
		answer, retry, err := a.callLeader(verb, payload)
		if !retry || time.Now().After(deadline) || !limit.Sleep(a.ctx, electionPoll) {
			return answer, err
		}
		a.disconnect()
	}
}

// callLeader makes one attempt. It sets retry if no leader was reached, which means that nothing was changed.
func (a *app) callLeader(verb wire.Verb, payload []byte) (answer []byte, retry bool, err error) {
	for redirects := 0; ; redirects++ {
		answer, err = a.callNode(verb, payload)
		refused, ok := errors.AsType[*wire.Error](err)
		if !ok || refused.Code != wire.CodeNotLeader {
			return answer, false, err
		}
		leader := refused.Text
		if redirects == maxRedirects || !wire.ValidEndpoint(leader) {
			return nil, true, err
		}
		if a.script {
			a.note("not the leader, asking the leader at %s", leader)
		} else if err := a.refuseLearner(verb); err != nil && redirects == 0 {
			return nil, false, err
		}
		if err := a.connect(leader); err != nil {
			return nil, api.FailureOf(err).Code == api.CodeNoAnswer, err
		}
	}
}

// refuseLearner names the leader, if this machine is a learner and the leader would refuse its request.
func (a *app) refuseLearner(verb wire.Verb) error {
	node, err := request[api.NodeStatus](a.callNode, wire.VerbStatus, wire.StatusRequest{What: "node"})
	local := a.machine.Config.Scheduler == ""
	if err != nil || !local || verb == wire.VerbStatus || node.Mode != "learner" || node.Leader == nil {
		return nil
	}
	return refusal(wire.CodeRefusedByRule.String(), "Run it on "+node.Leader.Name+".",
		"only a voter can do this, and %s is a learner", node.Name)
}

// callNode sends one request and follows no redirect.
func (a *app) callNode(verb wire.Verb, payload []byte) ([]byte, error) {
	if a.client == nil {
		if err := a.connect(a.machine.Config.Scheduler); err != nil {
			return nil, err
		}
	}
	answer, err := a.client.Call(a.ctx, verb, payload)
	if errors.Is(err, api.ErrNotRunning) {
		return nil, a.machine.NoAnswer(a.ctx)
	}
	if errors.Is(err, fs.ErrPermission) {
		return nil, &api.Failure{Code: api.CodeNoAnswer, Exit: config.ExitFailed,
			Reason: "permission denied: only administrators may talk to pace-node",
			Remedy: "Run it with sudo, or as a member of the group pace-admin. On Windows, run it as administrator."}
	}
	return answer, err
}

// connect selects the node at endpoint for the next requests, or this machine's node if endpoint is empty.
func (a *app) connect(endpoint string) error {
	a.disconnect()
	if endpoint == "" {
		a.client = api.DialAdmin(a.machine.AdminPaths()...)
		return nil
	}
	ctx, cancel := context.WithTimeout(a.ctx, dialTimeout)
	defer cancel()
	session, err := a.machine.Dial(ctx, endpoint)
	if err != nil {
		return &api.NoAnswerError{Where: "the machine at " + endpoint, Err: err}
	}
	a.client = api.NewClient(session, "the machine at "+endpoint)
	return nil
}

func (a *app) disconnect() {
	if a.client != nil {
		a.client.Close()
		a.client = nil
	}
}

// caller is app.call or app.callNode.
type caller func(wire.Verb, []byte) ([]byte, error)

// request sends a JSON request and decodes the answer.
func request[T any](call caller, verb wire.Verb, req any) (*T, error) {
	payload, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	return decode[T](call(verb, payload))
}

func decode[T any](answer []byte, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	doc, err := wire.DecodeDocument[T](answer)
	if err != nil {
		return nil, fmt.Errorf("cannot read the node's answer: %w", err)
	}
	return &doc, nil
}

func fetch[T any](a *app, what string) (*T, error) {
	return request[T](a.call, wire.VerbStatus, wire.StatusRequest{What: what})
}

func enroll[T any](a *app, req wire.EnrollControl) (*T, error) {
	return decode[T](a.call(wire.VerbEnrollControl, req.Append(nil)))
}

func queue[T any](a *app, op, id string) (*T, error) {
	return request[T](a.call, wire.VerbQueue, wire.QueueRequest{Op: op, ID: id})
}

// change asks for one change of the fleet.
func change(call caller, req wire.ChangeRequest) (*api.Done, error) {
	answer, err := request[wire.ChangeAnswer](call, wire.VerbChange, req)
	if err != nil {
		return nil, err
	}
	return &api.Done{Text: cmp.Or(answer.Text, "done"), Revision: answer.Revision}, nil
}
