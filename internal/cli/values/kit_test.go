package values

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/test/callsite"
)

const (
	settings    = "configuration.json"
	certificate = "ssl/certificate.pem"
	key         = "ssl/private.pem"
)

// files are the contents of files, by name.
type files map[string]string

// answer returns a whole answer with its own certificate and key. Each of the further names is a file too.
func answer(value string, further ...string) files {
	public, private, _ := ed25519.GenerateKey(nil)
	encode := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	template := &x509.Certificate{}
	signed := must(x509.CreateCertificate(rand.Reader, template, template, public, private))
	all := files{
		settings:    fmt.Sprintf(`{"value":%q}`, value),
		certificate: encode("CERTIFICATE", signed),
		key:         encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(private))),
	}
	for _, name := range further {
		all[name] = value
	}
	return all
}

// machine has a node, a folder for the copy, and a command that counts its runs.
type machine struct {
	t   *testing.T
	dir string

	// These are the flags of the next process.
	all         bool
	group, then string
	failpoint   func(string)

	mu       sync.Mutex
	stored   files // nil without an answer
	changed  chan struct{}
	down     error // what the node answers instead
	hacked   bool  // the node sends all files, whatever was asked
	requests int
	runs     int
	fails    error // what the command returns
}

func setup(t *testing.T) *machine {
	top := t.TempDir()
	equal(t, os.Chmod(top, 0o700), nil) // whatever the umask
	m := &machine{t: t, dir: filepath.Join(top, "shop", "values"), all: true, then: "restart"}
	m.changed = make(chan struct{})
	m.stored = answer("first")
	return m
}

// change runs edit, and ends the requests that wait.
func (m *machine) change(edit func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	edit()
	close(m.changed)
	m.changed = make(chan struct{})
}

// node is an api.Caller.
func (m *machine) node(ctx context.Context, request api.Request) ([]byte, error) {
	var sent struct{ Request api.ValuesRequest }
	equal(m.t, json.Unmarshal(request.Payload, &sent), nil)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.requests++
	if unless := sent.Request.Unless; m.down == nil && unless != nil && *unless == m.reply(false).Digest {
		changed := m.changed
		m.mu.Unlock()
		select {
		case <-changed:
		case <-time.After(10 * time.Second):
		case <-ctx.Done():
		}
		m.mu.Lock()
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return must(json.Marshal(m.reply(sent.Request.All))), m.down
}

func (m *machine) reply(all bool) api.StoredAnswer {
	if m.stored == nil {
		return api.StoredAnswer{Missing: "none"}
	}
	reply := api.StoredAnswer{Digest: fmt.Sprint(m.stored), Files: map[string][]byte{}}
	for name, text := range m.stored {
		if all || m.hacked || name == settings {
			reply.Files[name] = []byte(text)
		}
	}
	return reply
}

// command checks that it runs only while the copy has the whole current answer.
func (m *machine) command(context.Context, string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.runs++
	copied := m.copied()
	for name, data := range m.reply(m.all).Files {
		if copied[name] != string(data) {
			m.t.Errorf("the command runs while %s is old", name)
		}
	}
	return m.fails
}

func (m *machine) start() (*Copier, error) {
	folder, err := Open(m.dir, m.group, m.failpoint)
	return &Copier{Source: &Source{Node: m.node, All: m.all}, Folder: folder, Then: m.then, Run: m.command}, err
}

// once is one process without --watch.
func (m *machine) once() error {
	copier, err := m.start()
	if err != nil {
		return err
	}
	defer copier.Folder.Close()
	_, err = copier.Pass(m.t.Context())
	return err
}

// passes expects a process to succeed, and to run the command so often.
func (m *machine) passes(runs int) {
	m.t.Helper()
	before := m.runs
	equal(m.t, m.once(), nil)
	equal(m.t, m.runs-before, runs)
}

// isRefused expects a process to fail, without running the command or changing a file.
func (m *machine) isRefused() {
	m.t.Helper()
	runs, before := m.runs, m.copied()
	equal(m.t, m.once() != nil, true)
	equal(m.t, m.runs, runs)
	m.has(before)
}

func (m *machine) path(name string) string { return filepath.Join(m.dir, filepath.FromSlash(name)) }

// put writes a file into the folder, as another program would.
func (m *machine) put(name, text string) {
	m.t.Helper()
	equal(m.t, os.MkdirAll(filepath.Dir(m.path(name)), 0o755), nil)
	equal(m.t, os.WriteFile(m.path(name), []byte(text), 0o600), nil)
}

// copied returns all files in the folder, except the record and the lock.
func (m *machine) copied() files {
	found := files{}
	_ = fs.WalkDir(os.DirFS(m.dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() && name != recordFile && name != lockFile {
			found[name] = string(must(os.ReadFile(m.path(name))))
		}
		return nil
	})
	return found
}

func (m *machine) has(want files) {
	m.t.Helper()
	if got := m.copied(); !maps.Equal(got, want) {
		m.t.Fatalf("the folder has %.40q, want %.40q", got, want)
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s is %v, want %v", callsite.Argument(0, 2), got, want)
	}
}
