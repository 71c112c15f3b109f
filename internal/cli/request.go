package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
	"pace-node/internal/config"
	fleetstate "pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/wire"
)

const dialTimeout = 5 * time.Second

// call requests an operation from the machine that answers it.
func call[In, Out any](a *app, op api.Op[In, Out], request In) (*Out, error) {
	answer, err := op.Call(a.ctx, a.send, request)
	if err != nil {
		return nil, err
	}
	return &answer, nil
}

// fetch is call for an operation that takes nothing.
func fetch[Out any](a *app, op api.Op[api.None, Out]) (*Out, error) { return call(a, op, api.None{}) }

// send is the command's api.Caller. It connects at the first request.
func (a *app) send(ctx context.Context, request api.Request) (answer []byte, err error) {
	if a.via != "" {
		return a.sendOverSSH(ctx, request)
	}

	if a.client == nil {
		node := a.sendLocal
		if endpoint := a.machine.Config.Scheduler; endpoint != "" {
			if node, err = a.dial(ctx, endpoint); err != nil {
				return nil, &api.UnsentError{Err: err}
			}
		}
		a.client = &client.Client{Node: node, DialLeader: a.dialLeader}
	}
	return a.client.Send(ctx, request)
}

// sendLocal asks this machine's node, and explains why it does not answer.
func (a *app) sendLocal(ctx context.Context, request api.Request) ([]byte, error) {
	if a.Node != nil {
		return a.Node(ctx, request)
	}

	answer, err := client.Local(a.machine.AdminPaths()...)(ctx, request)
	if errors.Is(err, client.ErrNotRunning) {
		return nil, &api.UnsentError{Err: a.machine.NoAnswer(ctx)}
	}
	if errors.Is(err, fs.ErrPermission) {
		return nil, &api.Failure{Code: api.CodeNoAnswer, Exit: config.ExitFailed,
			Reason: "permission denied: only administrators may talk to pace-node",
			Remedy: "Run it with sudo, or as a member of the group pace-admin. On Windows, run it as administrator."}
	}
	return answer, err
}

func (a *app) dialLeader(ctx context.Context, request api.Request, endpoint string) (api.Caller, error) {
	if a.script {
		a.note("not the leader, asking the leader at %s", endpoint)
	} else if err := a.refuseLearner(request); err != nil {
		return nil, err
	}

	if a.machine.Config.Scheduler == "" && !a.machine.CanDial() {
		return a.sendThroughNode, nil
	}
	return a.dial(ctx, endpoint)
}

// sendThroughNode has this machine's node ask the leader.
func (a *app) sendThroughNode(ctx context.Context, request api.Request) ([]byte, error) {
	answer, err := a.sendLocal(ctx, request.ForLeader())
	if silent, ok := errors.AsType[*api.NoAnswerError](err); ok {
		silent.Where = "the leader"
	}
	return answer, err
}

// refuseLearner fails early if this machine is a learner and the request needs a voter. The error names the leader.
func (a *app) refuseLearner(request api.Request) error {
	node, err := fetch(a, api.GetNode)
	local := a.machine.Config.Scheduler == ""
	localLearner := err == nil && local && node.Mode == formation.Learner.String()
	if !localLearner || request.Verb == wire.VerbMemberOp || node.Leader == nil {
		return nil
	}
	return refusal(wire.CodeRefusedByRule.String(), "Run it on "+node.Leader.Name+".",
		"only a voter can do this, and %s is a learner", node.Name)
}

// dial connects to another member of this fleet. The connection stays open until a.disconnect.
func (a *app) dial(ctx context.Context, endpoint string) (api.Caller, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()

	name := "the machine at " + endpoint
	connection, err := a.machine.Dial(ctx, endpoint)
	if err != nil {
		return nil, &api.NoAnswerError{Where: name, Err: err}
	}
	a.connections = append(a.connections, connection)

	// Anybody can answer at an address. Only this machine's own node can say whose key that is.
	own, _ := api.GetFleet.Call(ctx, a.sendLocal, api.None{})
	send := client.Node(connection, name)
	for _, member := range own.Members {
		if member.Key != connection.Peer().String() {
			continue
		}
		if err := checkFleet(ctx, send, name, own.FleetID); err != nil {
			return nil, err
		}
		if member.Role == fleetstate.RoleLearner {
			return client.Learner(send, own.Leader), nil
		}
		return send, nil
	}

	return nil, refusal(wire.CodeNotMember.String(),
		"Check the address. Run the command on a machine of that fleet, while its node runs.",
		"nothing was sent to %s, because this machine does not know its key as a member's", name)
}

// checkFleet refuses a member that is now in another fleet. It has kept its key, but would act for that fleet.
func checkFleet(ctx context.Context, send api.Caller, name, fleetID string) error {
	node, err := api.GetNode.Call(ctx, send, api.None{})
	if err != nil {
		return err
	}

	if id, _, _ := strings.Cut(node.FleetID, "@"); id != fleetID {
		return refusal(wire.CodeNotMember.String(), "To see what happened, run: pacectl status",
			"the command was not sent to %s, because that is now in another fleet", name)
	}
	return nil
}

func (a *app) disconnect() {
	for _, connection := range a.connections {
		connection.Close()
	}
	a.connections = nil
	a.client = nil

	if a.relay != nil {
		_ = a.relay.close() // A request has already reported any failure.
		a.relay = nil
	}
}

// decode reads the JSON that pacectl printed on another machine.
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
