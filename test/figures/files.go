//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"pace-node/test/lab"
)

// The measurements in this file push large files. Their content is random, so nothing can compress it.

const (
	fastLinkBitsPerSecond = 200_000_000
	fastLinkRoundTrip     = 50 * time.Millisecond
)

// remoteFleet is a workstation, a voter and a learner. Each is on its own side of a router.
// The workstation reaches the voter over ssh. The learner is fastLinkRoundTrip away from the router.
type remoteFleet struct {
	*run
	workstation, router *lab.Host
	voter, learner      *lab.Node
	key                 string
	folder              string // what the workstation pushes
}

func (r *run) startRemoteFleet() *remoteFleet {
	near, far, router := lab.RoutedHosts(r)
	f := &remoteFleet{run: r, workstation: far, router: router, key: far.Dir + "/key", folder: lab.TempDir(r)}

	f.voter = r.networkNode(near, "alder", "--discovery=").Found()
	distant := lab.DistantHost(router, fastLinkRoundTrip)
	f.learner = r.networkNode(distant, "birch", "--discovery=", "--fleet-seed="+near.Addr).Join(f.voter)

	far.Run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", f.key)
	f.voter.Run("trust", f.key+".pub")
	f.learner.Run("trust", f.key+".pub")
	r.startSSH(f.workstation, f.voter, f.key)
	return f
}

// push pushes the folder, and waits until the machines have applied it.
// It calls watch every 20 ms, and once more after pacectl has ended.
func (f *remoteFleet) push(watch func(pacectl *os.Process), flags ...string) {
	var output strings.Builder
	pacectl := filepath.Dir(f.binary()) + "/pacectl"
	cmd := lab.Command(pacectl, "push", f.folder, "--via=voter", "--key="+f.key, "--soak=0")
	cmd.Args = append(cmd.Args, flags...)
	cmd.Env = append(cmd.Env, "XDG_CONFIG_HOME="+f.workstation.Dir)
	cmd.Stdout, cmd.Stderr = &output, &output
	lab.Check(f, f.workstation.Do(cmd.Start))

	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	f.poll("the push has ended", 20*time.Millisecond, func() bool {
		hasEnded := len(ended) > 0
		watch(cmd.Process)
		return hasEnded
	})
	if err := <-ended; err != nil {
		f.Fatalf("%s: %v\n%s", cmd, err, &output)
	}
}

// largeChange pushes five files of 100 MB. Then it changes one line of apply, and then it edits one of the files.
var largeChange = measurement{
	rows: []row{
		{"large-first-sends", megabytes, 0}, {"large-first-writes", megabytes, 0},
		{"large-pacectl-memory", megabytes, 100}, {"large-voter-memory", megabytes, 100},
		{"large-learner-memory", megabytes, 100},
		{"large-line-sends", megabytes, 5}, {"large-line-writes", megabytes, 5},
		{"large-insert-sends", megabytes, 2}, {"large-insert-rsync-sends", megabytes, 0},
		{"large-insert-writes", megabytes, 0},
	},
	rounds: 1,
	measure: func(r *run) {
		f := r.startRemoteFleet()
		size := r.size(100e6, 1e6)
		for i := range r.size(5, 1) {
			r.writeRandom(fmt.Sprint(f.folder, "/data", i), size)
		}
		lab.Script(r, f.folder+"/apply", checkSize("data0", size))

		uploadLink := countBothWays(f.workstation)
		downloadLink := countBothWays(f.learner.Host)

		// Each row has the value of the link, or of the machine, with the higher cost.
		var pacectlMemory int
		pushAs := func(name string) {
			uploaded, downloaded := uploadLink(), downloadLink()
			voterWrote, learnerWrote := r.written(f.voter.PID()), r.written(f.learner.PID())
			f.push(func(pacectl *os.Process) { pacectlMemory = max(pacectlMemory, lab.PeakMemoryOf(pacectl.Pid)) })
			r.add(name+"-sends", max(uploadLink()-uploaded, downloadLink()-downloaded))
			r.add(name+"-writes", max(r.written(f.voter.PID())-voterWrote, r.written(f.learner.PID())-learnerWrote))
		}

		pushAs("large-first")

		lab.Script(r, f.folder+"/apply", checkSize("data0", size)+" # changed")
		pushAs("large-line")

		edited, rsyncCopy := f.folder+"/data0", f.voter.Host.Dir+"/data0"
		f.workstation.Run("cp", edited, rsyncCopy)
		const inserted = "thirteen more"
		r.insertNearStart(edited, inserted)
		lab.Script(r, f.folder+"/apply", checkSize("data0", size+len(inserted)))
		pushAs("large-insert")

		before := uploadLink()
		f.workstation.Run("rsync", edited, "voter:"+rsyncCopy)
		r.add("large-insert-rsync-sends", uploadLink()-before)

		r.add("large-pacectl-memory", float64(pacectlMemory))
		r.add("large-voter-memory", float64(lab.PeakMemoryOf(f.voter.PID())))
		r.add("large-learner-memory", float64(lab.PeakMemoryOf(f.learner.PID())))
	},
}

// fastLink sends 200 MB over links of 200 Mbit/s: with scp, over a plain TCP connection, and with a push.
var fastLink = measurement{
	rows: []row{
		{"link-upload-pacectl", seconds, 0}, {"link-upload-scp", seconds, 0}, {"link-upload-ratio", ofSCPTime, 2},
		{"link-download-node", seconds, 0}, {"link-download-tcp", seconds, 0}, {"link-download-ratio", ofTCPTime, 2},
	},
	rounds: 1,
	measure: func(r *run) {
		f := r.startRemoteFleet()
		size := r.size(200e6, 1e6)
		file := f.folder + "/data"
		r.writeRandom(file, size)
		lab.Script(r, f.folder+"/apply", checkSize("data", size))
		f.router.Throttle(fastLinkBitsPerSecond, "eth0", "eth1", "wan0")

		r.time("link-upload-scp", func() { f.workstation.Run("scp", file, "voter:"+f.voter.Host.Dir) })
		r.time("link-download-tcp", func() { r.copyOverTCP(file, f.voter.Host, f.learner.Host) })

		// The upload ends, and the download begins, when the fleet has its first push.
		if hasPush(f.voter) {
			r.Fatalf("the voter's metrics show a push too early")
		}
		began := time.Now()
		var committed time.Time
		f.push(func(*os.Process) {
			if committed.IsZero() && hasPush(f.voter) {
				committed = time.Now()
			}
		}, "--only=birch")
		if committed.IsZero() {
			r.Fatalf("the voter's metrics never showed the push")
		}
		r.add("link-upload-pacectl", float64(committed.Sub(began)))
		r.add("link-download-node", float64(time.Since(committed)))

		r.add("link-upload-ratio", r.last("link-upload-pacectl")/r.last("link-upload-scp"))
		r.add("link-download-ratio", r.last("link-download-node")/r.last("link-download-tcp"))
	},
}

// largeSite pushes 200 MB to ten learners behind a router that passes 200 Mbit/s.
var largeSite = measurement{
	rows:   []row{{"site-large-time", seconds, 0}, {"site-large-traffic", copies, 1.3}},
	rounds: 1,
	measure: func(r *run) {
		size := r.size(200e6, 1e6)
		near, far, router := lab.RoutedHosts(r)
		leader := r.networkNode(near, "alder", "--discovery=").Start()
		leader.Retry("set", "enrollment.per-source=64")
		key, _ := r.addTrustingCrowd(leader, far, far.Dir, r.size(10, 2))

		folder := lab.TempDir(r)
		r.writeRandom(folder+"/data", size)
		lab.Script(r, folder+"/apply", checkSize("data", size))

		router.Throttle(fastLinkBitsPerSecond, "eth0", "eth1")
		crossed := far.Count("input", "iifname eth0")
		r.time("site-large-time", func() {
			leader.Run("push", folder, "--key="+key, "--soak=0")
			leader.AwaitFleet("has rolled out the bundle", lab.Fleet.AllHaveBundle)
		})
		r.add("site-large-traffic", float64(crossed())/float64(size))
	},
}

// countsMachines matches a leader's metrics once it has committed any push. Until then, this metric is 0.
var countsMachines = regexp.MustCompile(`(?m)^pace_rollout_machines\{.*\} [1-9]`)

func hasPush(leader *lab.Node) bool {
	_, metrics := leader.Host.Get("http://" + leader.Admin + "/metrics")
	return countsMachines.MatchString(metrics)
}

// countBothWays starts to count the IP bytes on a host's link. The result returns their number so far.
func countBothWays(host *lab.Host) func() float64 {
	received := host.Count("input", "iifname eth0")
	sent := host.Count("output", "oifname eth0")
	return func() float64 { return float64(received() + sent()) }
}

// written returns the bytes that a process and its ended children have written to a disk so far.
func (r *run) written(pid int) float64 {
	bytes := lab.UsageOf(r, pid).Written
	if bytes == 0 && !r.quick { // Every node writes its key when it starts.
		r.Fatalf("cannot count writes, because %s is not on a disk; set TMPDIR to a folder on a disk", os.TempDir())
	}
	return float64(bytes)
}

// checkSize returns a shell command that fails unless a file has arrived whole.
func checkSize(name string, size int) string {
	return fmt.Sprintf("test $(stat -L -c %%s %s) = %d", name, size)
}

func (r *run) writeRandom(path string, size int) {
	file, err := os.Create(path)
	lab.Check(r, err)
	defer file.Close()

	_, err = io.CopyN(file, rand.Reader, int64(size))
	lab.Check(r, err)
}

// insertNearStart edits a file so that nearly all of its content moves.
func (r *run) insertNearStart(path, text string) {
	const offset = 1000
	content, err := os.ReadFile(path)
	lab.Check(r, err)
	lab.Check(r, os.WriteFile(path, slices.Insert(content, offset, []byte(text)...), 0o600))
}

// copyOverTCP sends a file over one new connection. The receiver only reads it.
func (r *run) copyOverTCP(path string, from, to *lab.Host) {
	file, err := os.Open(path)
	lab.Check(r, err)
	defer file.Close()

	var listener net.Listener
	lab.Check(r, from.Do(func() (err error) {
		listener, err = net.Listen("tcp4", from.Addr+":0")
		return err
	}))
	defer listener.Close()

	receiver, err := to.Dial(context.Background(), "tcp4", listener.Addr().String())
	lab.Check(r, err)
	defer receiver.Close()
	sender, err := listener.Accept()
	lab.Check(r, err)

	sent := make(chan error, 1)
	go func() {
		defer sender.Close()
		_, err := io.Copy(sender, file)
		sent <- err
	}()
	_, err = io.Copy(io.Discard, receiver)
	lab.Check(r, err)
	lab.Check(r, <-sent)
}
