package web

import (
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"pace-node/internal/api/metrics"
)

// `pacectl dashboard` prints a link with a ticket, which is a token that works once.
// The browser exchanges the ticket for a session's token, and sends that token with its later requests.

// maxTokens limits the tickets, and also the sessions. At the limit, a new one replaces the oldest.
const maxTokens = 32

// tokenSet is a set of random tokens that expire: either the tickets or the sessions. It lives in memory only.
type tokenSet struct {
	entropy func([]byte)  // fills its argument with random bytes
	life    time.Duration // how long a token is valid

	mu     sync.Mutex
	issued []issuedToken // oldest first
}

type issuedToken struct {
	token   string
	expires time.Time
}

func (s *tokenSet) issue() string {
	random := make([]byte, 32)
	s.entropy(random)
	token := base64.RawURLEncoding.EncodeToString(random)

	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.issued) == maxTokens {
		s.issued = s.issued[1:]
	}
	s.issued = append(s.issued, issuedToken{token: token, expires: time.Now().Add(s.life)})
	return token
}

// index finds the request's unexpired token, or returns -1. The caller holds s.mu.
// Tokens travel in a header, not in a cookie. A browser sends a cookie to every port of a machine, so any other web
// server on that machine would get the token.
func (s *tokenSet) index(r *http.Request) int {
	token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	return slices.IndexFunc(s.issued, func(known issuedToken) bool {
		matches := subtle.ConstantTimeCompare([]byte(known.token), []byte(token)) == 1
		return matches && time.Now().Before(known.expires)
	})
}

// remaining returns how long the request's token stays valid, or 0.
func (s *tokenSet) remaining(r *http.Request) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := s.index(r); i >= 0 {
		return time.Until(s.issued[i].expires)
	}
	return 0
}

// revoke removes the request's token and reports whether it was valid.
func (s *tokenSet) revoke(r *http.Request) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.index(r)
	if i >= 0 {
		s.issued = slices.Delete(s.issued, i, i+1)
	}
	return i >= 0
}

// Ticket returns a token that starts one session, and how long the token is valid.
func (p *Page) Ticket() (string, time.Duration) { return p.tickets.issue(), p.tickets.life }

func (p *Page) signIn(w http.ResponseWriter, r *http.Request) {
	// A ticket works only once.
	if !p.tickets.revoke(r) { // it was not valid
		p.unauthorized(w, "token", "This link has expired or was already used.")
		return
	}
	p.cfg.Logger.Info("An administrator signed in to the web page")
	writeJSON(w, map[string]any{"token": p.sessions.issue(), "life_ms": p.sessions.life.Milliseconds()})
}

func (p *Page) signOut(w http.ResponseWriter, r *http.Request) {
	p.sessions.revoke(r)
	w.Write([]byte("{}"))
}

func (p *Page) signedIn(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if p.sessions.remaining(r) <= 0 {
			p.unauthorized(w, "session", "You are signed out.")
			return
		}
		next(w, r)
	}
}

// unauthorized refuses a request. reason is the label of the metric, and text is for the user.
func (p *Page) unauthorized(w http.ResponseWriter, reason, text string) {
	p.cfg.Metrics.Add(metrics.AdminRequestsRefused.With(reason), 1)
	fail(w, http.StatusUnauthorized, errors.New(text+" Run pacectl dashboard for a new link"))
}
