//go:build unix

package node

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/wire"
)

// keptLog is a log that keeps every line.
type keptLog struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (k *keptLog) Write(b []byte) (int, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.buf.Write(b)
}

func (k *keptLog) String() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.buf.String()
}

// spellings are the forms in which bytes could get into a log.
func spellings(b []byte) []string {
	return []string{hex.EncodeToString(b), base64.StdEncoding.EncodeToString(b), base64.RawURLEncoding.EncodeToString(b), fmt.Sprint(b)}
}

// opensPage signs in to the node's page, sends valid and invalid requests, and returns the tokens that it used.
func opensPage(t *testing.T, n *Node) []string {
	t.Helper()
	p := n.newPage()
	post := func(status int, path, token string) []byte {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/api/"+path, strings.NewReader("{}"))
		r.Header.Set("Authorization", "Bearer "+token)
		if p.ServeHTTP(w, r); w.Code != status {
			t.Fatalf("%s: %d %s", path, w.Code, w.Body)
		}
		return w.Body.Bytes()
	}
	ticket, _ := p.Ticket()
	var session struct{ Token string }
	if err := json.Unmarshal(post(http.StatusOK, "session", ticket), &session); err != nil {
		t.Fatal(err)
	}
	post(http.StatusUnauthorized, "session", ticket)
	post(http.StatusUnauthorized, "actions/pause", ticket)
	post(http.StatusOK, "actions/pause", session.Token)
	post(http.StatusOK, "actions/resume", session.Token)
	return []string{ticket, session.Token}
}

// publicSurfaces returns everything that an ordinary local account, or another member, can read from a node.
func publicSurfaces(s *sim, n *Node, member string) map[string]string {
	out := map[string]string{}
	for _, what := range []string{"node", "cluster", "conditions", "audit"} {
		doc, err := n.Status(s.t.Context(), local, wire.StatusRequest{What: what})
		s.must(err)
		out["status "+what] = string(doc)
	}
	for _, op := range []string{"list", "show", "run-helper"} {
		doc, err := n.Queue(s.t.Context(), api.Peer{}, wire.QueueRequest{Op: op, ID: member})
		out["queue "+op] = fmt.Sprint(string(doc), err)
	}
	get := func(h http.Handler, path string) {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://127.0.0.1:6690"+path, nil))
		if w.Code != http.StatusOK && n.isLeader() {
			s.t.Fatalf("GET %s: %d %s", path, w.Code, w.Body)
		}
		out[path] = w.Body.String()
	}
	get(n.newPage(), "/api/state")
	get(n.metrics.Handler(), "/metrics")
	return out
}

// TestSimSecretsStayPrivate plants canaries and looks for them on a leader, a voter and a learner.
// A "secret-" canary belongs only in the provisioned files. A "printed-" canary is a program's own diagnostic output,
// which belongs only in the local log and in the local administrator's dry run.
func TestSimSecretsStayPrivate(t *testing.T) {
	_, key, _ := ed25519.GenerateKey(nil)
	der, _ := x509.MarshalPKCS8PrivateKey(key)
	keyText := base64.StdEncoding.EncodeToString(der)
	pem := `-----BEGIN PRIVATE KEY-----\n` + keyText + `\n-----END PRIVATE KEY-----\n`
	answer := func(end string) string {
		return `echo printed-stderr >&2; printf %s '{"configuration":{"password":"secret-value"},
"server_claims":{"c":"secret-claim"},"action_policies":{"p.policy":"secret-policy"},
"opa_policies":{"o.rego":"secret-opa"},
"pace":{"files":{"token":{"text":"secret-file","mode":"0600"}}}` + end + "'"
	}
	dir := t.TempDir()
	simulate(t, 250, func(t *testing.T, s *sim) {
		write := func(name, text string) string {
			s.must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
			return filepath.Join(dir, name)
		}
		log := &keptLog{}
		debug := func(c *Config) {
			c.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		}
		helper := "/bin/sh " + write("helper", "exit 1") + " --token=secret-argument"
		fallback := write("default", `{"configuration":{"a":"secret-default"}}`)
		leader := s.boot(0, debug, func(c *Config) { c.Settings.Provision.Helper = helper })
		time.Sleep(2 * time.Second)
		learner := s.boot(1, debug)
		voter := s.boot(2, debug, func(c *Config) { c.Settings.Provision.Default = fallback })
		s.joined(leader, learner)
		s.joined(leader, voter)
		s.promote(leader, voter)
		write("default", `secret-default {"configuration":`)

		public, private := map[string]string{}, map[string]string{}
		for _, name := range []string{"provision.profile", "provision.paused", "enrollment.per-source", "token"} {
			set := wire.ClusterRequest{Op: "set", Name: name, Value: `{"provision-helper":"/x secret-setting"}`}
			public["fleet set "+name] = fmt.Sprint(s.cluster(leader, set))
		}
		secrets := append(opensPage(t, leader), "secret-", keyText)
		queue := func(op string) string {
			doc, err := leader.Queue(t.Context(), local, wire.QueueRequest{Op: op, ID: learner.id})
			return fmt.Sprint(string(doc), err)
		}
		for _, script := range []string{
			answer(""),
			"echo printed-stdout; " + answer("}"),
			answer(`,"key":"` + pem + `"}trailing`),
			answer(`,"key":"` + pem + `","certificate":"` + pem + `","ca":"` + pem + `"}`),
			answer(`,"key":"` + pem + `","defer":true}`), // not validated, so the dry run shows it
			"printf -- '" + pem + "printed-stderr' >&2; exit 1",
			answer("}"),
		} {
			write("helper", script)
			queue("reprovision")
			time.Sleep(2 * time.Minute)
			private["dry run"] += queue("run-helper")
			for _, n := range s.nodes {
				for name, text := range publicSurfaces(s, n, learner.id) {
					public[n.name+" "+name] += text
				}
			}
		}
		private["log"] = log.String()
		for i, n := range s.nodes {
			seed := n.key.Seed()
			secrets = slices.Concat(secrets, spellings(seed[:]), spellings(n.key.Ed25519()))
			for name, text := range s.tree(i) {
				if strings.HasPrefix(name, "/consensus/") || strings.HasPrefix(name, "/follow/") {
					public[n.name+" replicated state"] += string(text)
				}
			}
		}

		absent := func(surfaces map[string]string, canaries []string) {
			for name, text := range surfaces {
				for _, canary := range canaries {
					if at := strings.Index(text, canary); at >= 0 {
						t.Errorf("%s shows %q", name, text[max(0, at-40):min(len(text), at+40)])
					}
				}
			}
		}
		absent(private, secrets)
		absent(public, append(secrets, "printed-"))

		// Control: each canary arrives where it belongs, and the surfaces were really read.
		files := s.tree(1)
		for i, c := range []struct{ text, want string }{
			{string(files["/provisioned/current/configuration.json"]), "secret-value"},
			{string(files["/provisioned/current/files/token"]), "secret-file"},
			{private["log"], "printed-stderr"},
			{private["dry run"], "printed-stderr"},
			{private["dry run"], `"key":`},
			{public[leader.name+" queue run-helper"], `"password":`},
			{public[voter.name+" /api/state"], "/bin/sh"},
			{public[learner.name+" replicated state"], "/bin/sh"},
		} {
			if !strings.Contains(c.text, c.want) {
				t.Errorf("control %d: %q is missing", i, c.want)
			}
		}
	})
}
