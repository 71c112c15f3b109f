package web

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/format/wire"
)

// follower is a node that does not lead. It counts the requests that reach the leader.
type follower struct {
	answer    string
	overviews int
	forwarded map[wire.Method]int
}

func (f *follower) node(_ context.Context, r api.Request) ([]byte, error) {
	if r.Route != api.Here {
		return nil, wire.NewError(wire.CodeNotLeader, "leader:6674", "")
	}
	if r.Name == api.GetOverview.Name() {
		f.overviews++
		return []byte(f.answer), nil
	}
	return []byte(`"local"`), nil
}

func (f *follower) leader(_ context.Context, r api.Request) ([]byte, error) {
	f.forwarded[r.Method]++
	return []byte(f.answer), nil
}

func newPage(answer string) (*Page, *follower) {
	f := &follower{answer: answer, forwarded: map[wire.Method]int{}}
	return New(Config{
		Node: f.node, Leader: f.leader, Metrics: metrics.New(nil, nil),
		Logger: slog.New(slog.DiscardHandler), Entropy: func(b []byte) { rand.Read(b) },
	}), f
}

func call(t *testing.T, p *Page, request, token string, want int) (answer struct{ Token, Node, Fleet string }) {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, strings.NewReader("{}"))
	r.Header.Set("Authorization", "Bearer "+token)
	p.ServeHTTP(w, r)
	if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil || w.Code != want {
		t.Fatalf("%s: %d %s, want %d", request, w.Code, w.Body, want)
	}
	return answer
}

const signIn, pause, state = "POST /api/session", "POST /api/actions/pause", "GET /api/state"

func TestChangesNeedALiveSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, node := newPage("{}")
		ticket, life := p.Ticket()
		second, _ := p.Ticket()
		unused, _ := p.Ticket()
		call(t, p, "GET /api/machine?id=a", "", http.StatusUnauthorized)
		call(t, p, "GET /api/output?id=a", "", http.StatusUnauthorized)
		call(t, p, pause, "", http.StatusUnauthorized)
		call(t, p, pause, ticket, http.StatusUnauthorized)
		session := call(t, p, signIn, ticket, http.StatusOK).Token
		call(t, p, signIn, ticket, http.StatusUnauthorized)
		call(t, p, signIn, session, http.StatusUnauthorized)

		ended := call(t, p, signIn, second, http.StatusOK).Token
		call(t, p, "DELETE /api/session", ended, http.StatusOK)
		call(t, p, pause, ended, http.StatusUnauthorized)

		time.Sleep(life)
		call(t, p, signIn, unused, http.StatusUnauthorized)
		call(t, p, pause, session, http.StatusOK)
		for _, operation := range []string{"run-helper", api.GetRows.Name(), api.SetRows.Name(), api.GetValues.Name()} {
			call(t, p, "POST /api/actions/"+operation, session, http.StatusConflict)
		}
		time.Sleep(8 * time.Hour)
		call(t, p, pause, session, http.StatusUnauthorized)
		if got := node.forwarded[wire.MethodAdminOp]; got != 1 {
			t.Errorf("%d changes reached the leader, want 1", got)
		}
	})
}

func TestReadersShareOneStateUntilAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, node := newPage(`"` + strings.Repeat("x", 2*stateRate) + `"`)
		readAfter := func(wait time.Duration, builds int) {
			t.Helper()
			time.Sleep(wait)
			if call(t, p, state, "", http.StatusOK); node.overviews != builds {
				t.Fatalf("built %d times, want %d", node.overviews, builds)
			}
		}
		readAfter(0, 1)
		readAfter(2*time.Second, 1)
		readAfter(time.Second, 2)
		call(t, p, "POST /api/actions/approve", p.sessions.issue(), http.StatusConflict)
		readAfter(0, 3)
	})
}
