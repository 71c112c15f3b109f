//go:build linux

package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"pace-node/test/lab"
)

// fleetMeter is a voter, and types commands on it.
type fleetMeter struct {
	r      *run
	leader *lab.Node
	site   string
	words  map[string][]string // what the words in capitals stand for in a line
	token  string              // of the session on the web page; "" until it is needed
	typing time.Duration       // the CPU time of all pacectl processes so far
}

// step is one thing that a measurement of growth does to its fleet.
type step struct {
	row     string // the command in the name of its row; "" for a step that only prepares others
	repeats int    // how often to measure it. The least time counts, because the voter also has other work.
	do      func(*fleetMeter)
	before  func(*fleetMeter) // prepares each repeat, and is not measured; may be nil
}

// repeats is for commands of a few milliseconds. One step of the leader in a large fleet takes more than that.
const repeats = 3

// after returns s with repeats, and a command that prepares each of them.
func (s step) after(line string, statuses ...int) step {
	s.repeats, s.before = repeats, func(f *fleetMeter) { f.send(line, statuses...) }
	return s
}

// reads is a command or a request of the web page that changes nothing. See fleetMeter.send for line.
func reads(row, line string, statuses ...int) step {
	s := once(row, line, statuses...)
	s.repeats = repeats
	if strings.HasPrefix(line, "/") { // No process starts, so a single garbage collection weighs more.
		s.repeats *= 3
	}
	return s
}

// once is like reads, for a command that cannot be repeated at the same cost.
func once(row, line string, statuses ...int) step {
	return step{row: row, repeats: 1, do: func(f *fleetMeter) { f.send(line, statuses...) }}
}

// first prepares the next steps with commands.
func first(lines ...string) step {
	return step{do: func(f *fleetMeter) {
		for _, line := range lines {
			f.send(line)
		}
	}}
}

// fleetGrowth returns a growth that builds a fleet with prepare, and then takes the steps in order.
// If several steps have the same row, the least time counts.
func fleetGrowth(name string, usual int, prepare func(f *fleetMeter, size int), steps ...step) growth {
	g := growth{name: name, usual: usual}
	for _, s := range steps {
		if s.row != "" && !slices.Contains(g.commands, s.row) {
			g.commands = append(g.commands, s.row)
		}
	}

	g.measure = func(r *run, size int) map[string]time.Duration {
		f := r.newFleetMeter()
		prepare(f, size)
		cpu := map[string]time.Duration{}
		for _, s := range steps {
			if s.row == "" {
				s.do(f)
				continue
			}
			for range r.size(s.repeats, 1) {
				if s.before != nil {
					s.before(f)
					r.sleep(150 * time.Millisecond) // The leader reacts only after a pause, which would look calm.
				}
				f.awaitCalm()
				before := f.cpu()
				s.do(f)
				took := f.cpu() - before
				cpu[s.row] = min(cmp.Or(cpu[s.row], took), took)
			}
		}
		return cpu
	}
	return g
}

// newFleetMeter starts a fleet of one that trusts a key.
func (r *run) newFleetMeter() *fleetMeter {
	host := lab.NewHost(r)
	f := &fleetMeter{r: r, leader: r.node(host, "alder"), site: lab.TempDir(r)}
	host.Mount("tmpfs", host.Dir, "mode=0700") // The disk would only add time.
	f.leader.Dir = host.Dir + "/state"

	key := f.newKey("key")
	f.words = map[string][]string{
		"KEY": {"--key=" + key}, "SITE": {f.site}, "BACKUP": {host.Dir + "/backup", "--replace", "--passphrase-file=-"},
		"ZIP": {host.Dir + "/debug.zip"}, "ANOTHER": {f.newKey("another") + ".pub"},
	}
	lab.Script(r, f.site+"/apply", "true")
	f.leader.Start().Retry("trust", key+".pub")
	return f
}

// newKey returns the file of a new signing key.
func (f *fleetMeter) newKey(name string) string {
	file := filepath.Join(f.leader.Host.Dir, name)
	f.leader.Host.Run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", file)
	return file
}

func (f *fleetMeter) cpu() time.Duration { return f.typing + lab.UsageOf(f.r, f.leader.PID()).CPU }

// awaitCalm waits for at most a second until the voter has finished what earlier commands have caused.
func (f *fleetMeter) awaitCalm() {
	const pause = 10 * time.Millisecond
	for range f.r.size(100, 0) {
		before := f.cpu()
		time.Sleep(pause)
		if f.cpu()-before < pause/20 {
			return
		}
	}
}

// send runs the arguments of pacectl in line, which must exit with 0 or one of the statuses.
// A line that starts with a slash is a path of the web page instead. A body after it makes the request a POST.
func (f *fleetMeter) send(line string, statuses ...int) (output string) {
	var args []string
	for _, word := range strings.Fields(line) {
		if meaning, isKnown := f.words[word]; isKnown {
			args = append(args, meaning...)
		} else {
			args = append(args, word)
		}
	}
	if strings.HasPrefix(line, "/") {
		return f.request(strings.Join(args, ""))
	}

	pacectl := filepath.Join(filepath.Dir(f.leader.Binary), "pacectl")
	cmd := lab.Command(append([]string{pacectl, "--state-dir=" + f.leader.Dir}, args...)...)
	cmd.Env = append(cmd.Env, "XDG_CONFIG_HOME="+f.leader.Host.Dir)
	if args[0] == "secret" || args[0] == "backup" {
		cmd.Stdin = strings.NewReader(fmt.Sprint("a long and new value ", time.Now().UnixNano()))
	}
	output, err := f.leader.Host.Output(cmd)
	if err != nil && !slices.Contains(statuses, cmd.ProcessState.ExitCode()) {
		text := err.Error()
		f.r.Fatalf("pacectl %s: %s", line, text[max(0, len(text)-2000):])
	}
	f.typing += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return output
}

// signIn starts a session on the web page.
var signIn = step{do: func(f *fleetMeter) {
	var page struct{ URL string }
	lab.Check(f.r, json.Unmarshal([]byte(f.send("dashboard --json")), &page))
	_, f.token, _ = strings.Cut(page.URL, "token=")

	var session struct{ Token string }
	lab.Check(f.r, json.Unmarshal([]byte(f.send("/api/session {}")), &session))
	f.token = session.Token
}}

// request sends a request of the web page, and returns the answer. It ends a machine's stream after the first round.
func (f *fleetMeter) request(line string) (answer string) {
	method, body := http.MethodGet, ""
	if at := strings.Index(line, "{"); at >= 0 {
		method, line, body = http.MethodPost, line[:at], line[at:]
	}
	origin := "http://" + f.leader.Admin
	request, err := http.NewRequest(method, origin+line, strings.NewReader(body))
	lab.Check(f.r, err)
	request.Header = http.Header{
		"Authorization": {"Bearer " + f.token}, "Origin": {origin}, "Content-Type": {"application/json"},
	}

	client := http.Client{Transport: &http.Transport{DialContext: f.leader.Host.Dial, DisableKeepAlives: true}}
	response, err := client.Do(request)
	lab.Check(f.r, err)
	defer response.Body.Close()
	for lines := bufio.NewReader(response.Body); err == nil && !strings.Contains(answer, `{"journal":`); {
		line, err = lines.ReadString('\n')
		answer += line
	}
	if response.StatusCode != http.StatusOK || (err != nil && err != io.EOF) {
		f.r.Fatalf("%s: %s, %v: %s", request.URL, response.Status, err, answer)
	}
	return answer
}

// id returns the id of a machine.
func (f *fleetMeter) id(name string) []string {
	var list struct{ Members []struct{ ID string } }
	lab.Check(f.r, json.Unmarshal([]byte(f.send("machines --json "+name)), &list))
	return []string{list.Members[0].ID}
}

// editRecords runs the program in test/figures/records while the voter is stopped.
func (f *fleetMeter) editRecords(flag string) {
	n := f.leader
	n.Stop()
	program := f.r.compileOnce("records", f.r.compileRecords)
	voterFlags := append([]string{"--state-dir=" + n.Dir, "--name=" + n.Name, "--admin-listen="}, n.Flags...)
	n.Host.Run(append([]string{program, flag, "--"}, voterFlags...)...)
	n.Start().Retry("approve", "--list") // Only a leader answers.
	f.token = ""
}

// compileRecords builds test/figures/records of this source with the packages of r's checkout.
func (r *run) compileRecords() string {
	files := overlay{}
	for _, name := range []string{"test/figures/records/main.go", "test/madeup/madeup.go"} {
		files[filepath.Join(r.dir, name)] = lab.Source(name)
	}
	return r.compile(files, "./test/figures/records", "build")
}

// compiled has the bytes of programs, by checkout and name.
var compiled sync.Map

// compileOnce returns a copy of the program that compile builds. Each link takes seconds.
func (r *run) compileOnce(name string, compile func() string) string {
	key := [2]string{r.dir, name}
	if _, isBuilt := compiled.Load(key); !isBuilt {
		built, err := os.ReadFile(compile())
		lab.Check(r, err)
		compiled.Store(key, built)
	}

	built, _ := compiled.Load(key)
	program := filepath.Join(lab.TempDir(r), name)
	syscall.ForkLock.RLock() // A process that inherited the open file would keep the program from starting.
	defer syscall.ForkLock.RUnlock()
	lab.Check(r, os.WriteFile(program, built.([]byte), 0o700))
	return program
}
