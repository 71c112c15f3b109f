//go:build e2e && nightly

package powercut

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"slices"
	"syscall"
	"testing"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
)

// Paths on a machine's disk.
const (
	valuesDir   = "state/provisioned/current/"
	placedFile  = "placed"  // pace.yaml lists it
	appliedFile = "applied" // the apply script writes it, without a flush
	secretFile  = "secret"  // the apply script copies a secret here
)

// machine is a node whose state and placed files are on a disk of its own.
type machine struct {
	*lab.Node
	disk *disk
}

// fleet is a sole voter and a learner. So no other voter can replace what the voter loses.
type fleet struct {
	t              *testing.T
	voter, learner *machine
	key            bundletest.Key
	placed         []string // each content that placedFile may have had so far
}

// newFleet prepares two machines with empty disks, without starting them.
func newFleet(t *testing.T) *fleet {
	lan := lab.NewLAN(t)
	mountPoint := lab.TempDir(t) // Each host has its own disk here, so one bundle fits both.
	newMachine := func(name string, flags ...string) *machine {
		host := lan.Host()
		m := &machine{disk: newDisk(t, host, mountPoint), Node: host.Node(name, append(flags, "--discovery=")...)}
		m.Dir = mountPoint + "/state"
		runAsProcessOne(t, m.Node)
		return m
	}

	ca := lab.TempDir(t)
	voter := newMachine("alder", "--provision-helper="+ca+"/helper "+ca+" 30d", "--provision-helper-timeout=1m")
	voter.Host.Run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
		"-subj", "/CN=authority", "-days", "730", "-out", ca+"/ca.pem", "-keyout", ca+"/ca-key.pem")
	voter.Host.Run("install", lab.Source("docs/examples/nginx-tls/voter/helper"), ca)

	learner := newMachine("birch", "--fleet-seed="+voter.Endpoint)
	return &fleet{t: t, voter: voter, learner: learner, key: bundletest.NewKey(t)}
}

// runAsProcessOne gives a node its own process ids, so that killing the node kills its scripts too.
// The node looks for its scripts' processes in /proc, so it needs its own /proc as well.
func runAsProcessOne(t *testing.T, n *lab.Node) {
	n.Namespaces = syscall.CLONE_NEWPID | syscall.CLONE_NEWNS
	n.Host.Run("ln", "-s", lab.Built("pace-node"), lab.Built("pacectl"), n.Host.Dir)
	n.Binary = lab.Script(t, n.Host.Dir+"/boot", `mount --no-mtab -t proc proc /proc && exec "${0%/*}/pace-node" "$@"`)
}

// start starts both nodes, and lets them trust the fleet's key.
func (f *fleet) start() {
	f.voter.Start().Commit()
	f.learner.Start()
	f.voter.Run("trust", f.key.File+".pub")
	f.learner.Run("trust", f.key.File+".pub")
}

// command prepares pacectl or pace-node for this machine.
func (m *machine) command(program string, args ...string) *exec.Cmd {
	return lab.Command(append([]string{lab.Built(program), "--state-dir=" + m.Dir}, args...)...)
}

// signed prepares a command that the operator signs on the voter.
func (f *fleet) signed(args ...string) *exec.Cmd {
	return f.voter.command("pacectl", append(args, "--yes", "--key="+f.key.File)...)
}

// state is the output of pace-node --cluster-status.
type state struct {
	View    lab.View
	Members []member
}

type member struct {
	Status, Configuration string
	Labels                map[string]string
}

// state waits until the voter leads, and returns its state.
func (f *fleet) state() state {
	return lab.Poll(f.voter.Node, "--cluster-status", "leads", func(s state) bool { return s.View.Leads })
}

// awaitHealthy waits until both machines are online and up to date.
func (f *fleet) awaitHealthy() {
	f.learner.Follows(f.voter.Node)
	isBehind := func(m member) bool { return m.Status != "online" || m.Configuration != "up to date" }
	lab.Poll(f.voter.Node, "--cluster-status", "has a healthy fleet", func(s state) bool {
		return len(s.Members) == 2 && !slices.ContainsFunc(s.Members, isBehind)
	})
}

// tornFiles lists the files on a disk that are empty, partly written, or do not belong together.
// The node itself checks its key, its record and the voter's store, and refuses to start if they are damaged.
func (f *fleet) tornFiles(d *disk) (torn []string) {
	check := func(pattern string, isWhole func(name, text string) bool) {
		names, err := fs.Glob(os.DirFS(d.path(".")), pattern)
		lab.Check(f.t, err)
		for _, name := range names {
			if text := d.read(name); !isWhole(name, text) {
				torn = append(torn, fmt.Sprintf("%s (%d bytes)", name, len(text)))
			}
		}
	}

	check("state/bundle/*.json", func(_, text string) bool { return json.Valid([]byte(text)) })
	check("state/secrets/[^.]*", func(name, text string) bool { return path.Base(name) == digest(text) })
	check(valuesDir+"manifest.json", func(_, text string) bool { return valuesMatch(d, text) })
	check(placedFile, func(_, text string) bool { return slices.Contains(f.placed, text) })
	return torn
}

// valuesMatch reports whether each of the helper's files has the digest that their manifest names.
func valuesMatch(d *disk, manifestText string) bool {
	type file struct{ Path, SHA256 string }
	var manifest struct{ Files []file }
	if err := json.Unmarshal([]byte(manifestText), &manifest); err != nil {
		return false
	}

	differs := func(f file) bool { return digest(d.read(valuesDir+f.Path)) != f.SHA256 }
	return !slices.ContainsFunc(manifest.Files, differs)
}

func digest(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
