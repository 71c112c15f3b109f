// Package web serves the web page of --admin-listen and its private API.
//
// Every account on this machine may read the fleet's status, the queue and the list of machines.
// A change needs a session. So does reading a machine's details, facts, output or history.
// A session starts with the one-time link from `pacectl dashboard`.
// The page decides nothing: it requests the same operations as pacectl, and shows the words of package describe.
//
// `make page` builds the files in assets from the repository's web directory.
package web

import (
	"embed"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/display"
)

//go:embed assets
var assets embed.FS

// policy is the Content-Security-Policy. The browser may load only this node's own files.
// Its last rule forbids scripts to assign a string to innerHTML and the like, so a machine's text cannot become HTML.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; " +
	"form-action 'none'; frame-ancestors 'none'; base-uri 'none'; require-trusted-types-for 'script'"

// Config configures a Page. Every field is required.
type Config struct {
	// Node sends a request to this node, as its administrator.
	Node api.Caller
	// Leader is for the requests that Node has redirected, because only the leader can answer them.
	// It sends a request with this machine's key, and fails if this machine is the leader.
	Leader  api.Caller
	Metrics *metrics.Registry
	Logger  *slog.Logger
	Entropy func([]byte) // fills its argument with unpredictable bytes
}

// Page is the handler. It is safe for concurrent use. The caller checks Host, Origin and the client's address.
type Page struct {
	cfg      Config
	mux      *http.ServeMux
	tickets  tokenSet   // the tokens of the one-time links
	sessions tokenSet   // the tokens of the signed-in browsers
	cache    stateCache // the answer to /api/state, which all browser tabs share
	queue    stateCache // the queue's part of that answer, which a large fleet builds less often
	listing  sync.Mutex // held while the node builds a list, so that many tabs cannot make it build many at once
}

// New returns a Page. It does no work between requests.
func New(cfg Config) *Page {
	// A one-time link lasts long enough for an operator to set up an ssh tunnel to this machine's page.
	p := &Page{
		cfg:      cfg,
		mux:      http.NewServeMux(),
		tickets:  tokenSet{entropy: cfg.Entropy, life: 5 * time.Minute},
		sessions: tokenSet{entropy: cfg.Entropy, life: 8 * time.Hour},
	}

	p.mux.Handle("GET /{$}", asset("index.html", "text/html"))
	p.mux.Handle("GET /page.js", asset("page.js", "text/javascript"))
	p.mux.Handle("GET /page.css", asset("page.css", "text/css"))
	p.mux.Handle("GET /icon.svg", asset("icon.svg", "image/svg+xml"))

	p.mux.HandleFunc("GET /api/state", p.serveState)
	p.mux.HandleFunc("GET /api/machines", p.serveMachines)
	p.mux.HandleFunc("GET /api/machine", p.signedIn(p.serveMachine))
	p.mux.HandleFunc("GET /api/output", p.signedIn(p.serveOutput))
	p.mux.HandleFunc("GET /api/removal", p.signedIn(p.serveRemoval))
	p.mux.HandleFunc("POST /api/session", p.signIn)
	p.mux.HandleFunc("DELETE /api/session", p.signOut)
	p.mux.HandleFunc("POST /api/actions/{action}", p.signedIn(p.serveAction))
	return p
}

// ServeHTTP implements http.Handler.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Content-Type", "application/json")
	p.mux.ServeHTTP(w, r)
}

// asset sets the content type itself, because the Windows registry can override Go's table.
func asset(name, contentType string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", contentType+"; charset=utf-8")
		http.ServeFileFS(w, r, assets, "assets/"+name)
	}
}

// fail answers with {"error": …, "hint": …}.
func fail(w http.ResponseWriter, status int, err error) {
	w.WriteHeader(status)
	writeJSON(w, errorDocument(err))
}

func errorDocument(err error) map[string]string {
	text := err.Error()
	hint := ""
	if refusal, ok := errors.AsType[*wire.Error](err); ok {
		text = refusal.Reason()
		hint = refusal.Hint
		if refusal.Code == wire.CodeNotLeader { // Its own text names the leader's address, which a browser cannot use.
			text = "the leader is not reachable"
			hint = "try again in a few seconds"
		}
	}
	return map[string]string{"error": text, "hint": hint}
}

// writeJSON sends document as the body of the answer. That fails only if the browser has gone.
func writeJSON(w http.ResponseWriter, document any) { w.Write(encode(document)) }

// encode returns a document as one line of JSON for the browser.
func encode(document any) []byte {
	line, _ := json.Marshal(document) // Every type of document can be encoded.
	return append(markInvisible(line), '\n')
}

// markInvisible replaces the invisible characters in JSON, because they could make one machine's name look like
// another's, or reverse a text.
func markInvisible(document []byte) []byte {
	isVisible := func(r rune) bool { return r < utf8.RuneSelf || !unicode.Is(unicode.Cf, r) }
	return []byte(display.Replace(string(document), isVisible, func(string) string { return "\ufffd" }))
}
