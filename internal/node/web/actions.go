package web

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

const (
	actionTimeout  = 35 * time.Second
	maxActionBytes = 4 << 10
)

// local is an administrator of this machine.
var local = api.Peer{Local: true}

// target is the body of an action. Key is the key that the person compared.
type target struct {
	ID  string `json:"id"`
	Key string `json:"key"`
}

func (p *Page) serveAction(w http.ResponseWriter, r *http.Request) {
	var machine target
	if json.NewDecoder(http.MaxBytesReader(w, r.Body, maxActionBytes)).Decode(&machine) != nil {
		fail(w, http.StatusBadRequest, errors.New("invalid request; reload the page"))
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), actionTimeout)
	defer cancel()
	done, err := p.act(ctx, r.PathValue("action"), machine)
	p.cache.invalidate()
	if err != nil {
		fail(w, http.StatusConflict, err)
		return
	}
	w.Write(done)
}

// act makes one change and returns a api.Done.
func (p *Page) act(ctx context.Context, action string, machine target) ([]byte, error) {
	switch action {
	case "approve":
		return p.decide(ctx, wire.ControlApprove, machine)
	case "reject":
		return p.decide(ctx, wire.ControlReject, machine)
	case "stop-auto-approve":
		return p.enroll(ctx, wire.EnrollControl{Op: wire.ControlWindowOff})
	case "promote":
		return p.change(ctx, wire.ChangeRequest{Op: "admit", ID: machine.ID})
	case "demote":
		return p.change(ctx, wire.ChangeRequest{Op: "admit-learner", ID: machine.ID})
	case "remove":
		return p.change(ctx, wire.ChangeRequest{Op: "forget", ID: machine.ID})
	case "pause", "resume", "reprovision":
		request := wire.QueueRequest{Op: action, ID: machine.ID}
		done, err := p.cfg.Backend.Queue(ctx, local, request)
		if needsLeader(err) {
			return p.askLeader(ctx, wire.VerbQueue, request)
		}
		return done, err
	}
	return nil, fmt.Errorf("unknown action %q; reload the page", action)
}

func (p *Page) decide(ctx context.Context, op wire.ControlOp, machine target) ([]byte, error) {
	key, err := identity.ParsePublicKey(machine.Key)
	if err != nil || !wire.ValidID(machine.ID) {
		return nil, errors.New("invalid id or key; reload the page")
	}
	return p.enroll(ctx, wire.EnrollControl{Op: op, ID: machine.ID, Key: key})
}

func (p *Page) enroll(ctx context.Context, request wire.EnrollControl) ([]byte, error) {
	answer, err := p.cfg.Backend.EnrollControl(ctx, local, request)
	if needsLeader(err) {
		return validJSON(p.cfg.Leader(ctx, wire.VerbEnrollControl, request.Append(nil)))
	}
	return answer, err
}

func (p *Page) change(ctx context.Context, request wire.ChangeRequest) ([]byte, error) {
	answer, err := p.cfg.Backend.Change(ctx, local, request)
	if needsLeader(err) {
		return p.askLeader(ctx, wire.VerbChange, request)
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(answer)
}

func (p *Page) askLeader(ctx context.Context, verb wire.Verb, request any) ([]byte, error) {
	payload, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	return validJSON(p.cfg.Leader(ctx, verb, payload))
}

// validJSON checks another machine's answer, which is embedded in the state without being decoded.
func validJSON(answer []byte, err error) ([]byte, error) {
	if err == nil && !json.Valid(answer) {
		return nil, errors.New("the leader's answer is not valid JSON")
	}
	return answer, err
}

func needsLeader(err error) bool {
	refusal, ok := errors.AsType[*wire.Error](err)
	return ok && refusal.Code == wire.CodeNotLeader
}
