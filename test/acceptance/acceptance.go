//go:build packages

// Package acceptance follows one machine from installing the package to removing it, on Linux, Windows or macOS.
// docs/releasing.md says how to run it. test/packages/accept runs it under systemd and Wine.
package acceptance

import (
	"encoding/json"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/test/bundletest"
)

// Answer is the leader's --provision-default.
const Answer = `{"configuration":{"a":"b"},"pace":{"files":{"motd":{"text":"from-the-leader"}}}}`

// The versions of the two packages.
const (
	oldVersion = "0.0.1"
	newVersion = "0.0.2"
)

// patience bounds each wait. It is generous, so that a busy machine does not fail.
const patience = 2 * time.Minute

// Machine is a computer that the test controls as an administrator.
type Machine struct {
	Exec   func(args ...string) (output string, ok bool)
	Upload func(path string) (pathThere string) // copies a file or a folder

	Download func(pathThere string) ([]byte, error) // only the target needs it
	// ExecWithInput is Exec with a line on standard input. Only the leader needs it.
	ExecWithInput func(input string, args ...string) (output string, ok bool)
}

// Test describes the two machines.
type Test struct {
	Leader Machine // runs a node that trusts no key; Exec gets pacectl's arguments
	Seed   string  // the leader's HOST:PORT

	Target   Machine // has no pace-node yet
	Old, New string  // the package files
	Example  string  // docs/examples/upgrade/apply.cmd; only Windows needs it
	Wine     bool    // the target has no PowerShell or powercfg, and does not restart a service that failed
}

// scenario is a Test in progress.
type scenario struct {
	Test
	system
	t        *testing.T
	key      string // the signing key's path on the leader
	identity string // the output of --print-identity
	id       string
	invite   string // as PACE_JOIN=…

	installed, version string // the package file that the target has now, and its version
}

// Run runs all steps, and stops at the first that fails.
func (test Test) Run(t *testing.T) {
	s := &scenario{Test: test, system: systems[filepath.Ext(test.Old)], t: t}
	step := func(name string, run func()) {
		t.Helper()
		start := time.Now()
		run()
		t.Logf("ok: %s (%.1f s)", name, time.Since(start).Seconds())
	}

	if s.onRealWindows() {
		step("the Event Log says why a truncated invite is refused", s.refuseTruncatedInvite)
	}
	step("install with a seed, an invite and a name", s.installPackage)
	step("join and get provisioned", s.join)
	step("a good bundle, which restarts the service", s.applyGoodBundle)
	step("built-in facts, and those of the bundle's script", s.reportFacts)
	step("a failing bundle", s.applyFailingBundle)
	step("signed commands", s.runCommands)
	step("a bundle installs a program, which its check and a command find", s.installTool)
	step("listed files, their command, a private secret, and a revert", s.placeFiles)
	if !test.Wine {
		step("the machine stays awake, but only during an attempt or a run", s.stayAwake)
		step("a command cleans up after its timeout", s.timeOut)
	}
	if s.script == "apply.cmd" {
		step("the example upgrades pace-node, and a rollback downgrades it", s.upgradeAndRollBack)
	} else {
		step("a bundle that upgrades pace-node", s.upgrade)
	}
	if s.onRealWindows() || filepath.Ext(test.Old) == ".pkg" {
		step("a command changes a setting, and the service restarts", s.changeSettingInARun)
		step("an install refuses a --config that a user can change", s.refuseUsersConfig)
	}
	step("survive a kill", s.surviveKill)
	if s.joinAdmins != nil {
		step("a member of pace-admin reaches the node, but not its files", s.useAdminGroup)
	}
	step("write a report", s.writeReport)
	if filepath.Ext(test.Old) == ".pkg" {
		step("an install fails if the node does not start", s.failToStart)
	}
	if s.onRealWindows() {
		step("keep a copy of the program", s.copyProgramToUsersFolder)
	}
	step("uninstall", s.removePackage)
	if s.onRealWindows() {
		step("install that copy, with a .cmd and a .ps1 helper", s.installWithHelpers)
		step("a failed msi keeps a service that has no package", s.failOverBareInstall)
	}
}

func (s *scenario) installPackage() {
	key := bundletest.NewKey(s.t).File
	s.key = s.Leader.Upload(key)
	printed := s.await(s.Leader, "PACE_JOIN=", "invite", "--label=role=web", "--key="+s.Leader.Upload(key+".pub"))
	s.invite = strings.Fields(printed[strings.Index(printed, "PACE_JOIN="):])[0]

	settings := []string{"PACE_FLEET_SEED=" + s.Seed, "PACE_NAME=first-name", s.invite}
	s.run(s.Target, s.install(s.Target.Upload(s.Old), settings)...)
	s.awaitVersion(oldVersion)
	s.contains(s.run(s.Target, s.node, "--print-surfaces"), "seed "+s.Seed)
	s.contains(s.run(s.Target, s.pacectl, "help", "docs/recovery/voters.md#most-voters-are-lost"), "pacectl recover")

	var identity struct {
		NodeID string `json:"node_id"`
	}
	s.identity = s.run(s.Target, s.node, "--print-identity", "--json")
	s.check(json.Unmarshal([]byte(s.identity), &identity))
	s.id = identity.NodeID
}

func (s *scenario) join() {
	s.await(s.Target, `"mode":"learner"`, s.pacectl, "node", "--json")
	s.contains(s.await(s.Leader, `"name":"first-name"`, "show", s.id, "--json"), `"role":"web"`)
	s.await(s.Target, "from-the-leader", s.printProvisioned...)
}

func (s *scenario) useAdminGroup() {
	asUser := func(command string) []string { return []string{"sh", "-c", "cd / && sudo -H -u _www " + command} }
	refused, _ := s.Target.Exec(asUser(s.pacectl + " node --json")...)
	s.contains(refused, "pace-admin")

	s.run(s.Target, s.joinAdmins...)
	s.await(s.Target, s.id, asUser(s.pacectl+" node --json")...)
	if listing, ok := s.Target.Exec(asUser("ls '" + macState + "'")...); ok {
		s.t.Errorf("the group can read the state directory:\n%s", listing)
	}
}

func (s *scenario) applyGoodBundle() {
	s.run(s.Leader, "hold", "voter") // The leader trusts no key, which would fail each push.
	s.push(true, map[string]string{
		s.script: s.header + s.good, "facts" + filepath.Ext(s.script): s.header + "echo rack=b12\n",
	})
	s.await(s.Leader, "from-the-leader", "show", s.id)
	s.contains(s.await(s.Leader, `"name":"second-name"`, "show", s.id, "--json"), `"role":"web"`)
	s.ran("good")
}

func (s *scenario) reportFacts() {
	var shown struct {
		Member struct{ Facts map[string]string }
	}
	s.check(json.Unmarshal([]byte(s.await(s.Leader, `"rack":"b12"`, "show", s.id, "--json")), &shown))
	facts := shown.Member.Facts
	s.t.Log(facts)

	for name, pattern := range map[string]string{
		"os": `linux|windows|darwin`, "distribution": `[a-z].*`, "release": `(Server )?\d.*`, "arch": `amd64|arm64|arm`,
		"kernel": `\d+\.\d+.*`, "cpus": `[1-9]\d*`, "memory": `(0\.[1-9]|[1-9]\d*\.\d) GiB`,
		"disk-free": `[1-9]\d*% \(\d+ GiB\)`, "address": `[\da-f.:]+`, "booted": `20\d\d-.*Z`,
	} {
		if !regexp.MustCompile("^(" + pattern + ")$").MatchString(facts[name]) {
			s.t.Errorf("the fact %s is %q, want %s", name, facts[name], pattern)
		}
	}
	s.contains(s.run(s.Leader, "machines", "facts.os="+facts["os"], "facts.rack=b12"), "second-name")
}

// failingOutput is what the failing bundle prints. A report must not have it.
const failingOutput = "printed-by-the-failing-bundle"

func (s *scenario) applyFailingBundle() {
	script := s.header + s.trace("bad") + "echo " + failingOutput + "\nexit 7\n"
	s.contains(s.push(false, map[string]string{s.script: script}), "status 7")
	s.ran("good bad good")
}

func (s *scenario) runCommands() {
	s.await(s.Leader, "2 online", "status")
	s.contains(s.run(s.Leader, s.command(s.printTrace)...), "bad")
	s.contains(s.run(s.Leader, s.command([]string{"pace-node", "--version"})...), oldVersion)

	output, ok := s.Leader.Exec(s.command([]string{"pace-node", "--no-such-flag"}, "--json")...)
	if ok {
		s.t.Fatalf("a failing command succeeded:\n%s", output)
	}
	s.contains(output, `"exit_code":2`)

	output, ok = s.Leader.Exec(s.command(s.leaveRunning)...)
	if ok {
		s.t.Fatalf("a command succeeded, although its background work was killed:\n%s", output)
	}
	s.contains(strings.ToLower(output), s.leftover)
}

// command returns the arguments of pacectl that run a command on the target.
func (s *scenario) command(argv []string, flags ...string) []string {
	return slices.Concat([]string{"run", s.id, "--key=" + s.key}, flags, []string{"--"}, argv)
}

func (s *scenario) installTool() {
	s.push(true, map[string]string{
		s.script: s.header + s.addTool, "check" + filepath.Ext(s.script): s.header + "pace-tool\n",
	})
	s.contains(s.run(s.Leader, s.command([]string{"pace-tool"})...), "found")
}

func (s *scenario) stayAwake() {
	s.push(true, map[string]string{s.script: s.header + strings.Join(s.listAwake, " ") + "\n"})
	s.contains(s.run(s.Leader, "output", s.id), s.awake)
	s.contains(s.run(s.Leader, s.command(s.listAwake)...), s.awake)

	for deadline := time.Now().Add(patience); ; time.Sleep(200 * time.Millisecond) {
		list := s.run(s.Target, s.listAwake...)
		if !strings.Contains(list, s.awake) {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("the idle machine is kept awake:\n%s", list)
		}
	}
}

func (s *scenario) timeOut() {
	timeout := "--timeout=2s"
	if s.script == "apply.cmd" {
		timeout = "--timeout=20s" // PowerShell starts slowly.
	}
	output, ok := s.Leader.Exec(s.command(s.cleanUp, timeout)...)
	if ok {
		s.t.Fatalf("a command succeeded after its timeout:\n%s", output)
	}
	s.contains(output, "cleaned-up")
}

func (s *scenario) upgrade() {
	content, err := os.ReadFile(s.New)
	s.check(err)
	name := "new" + filepath.Ext(s.New)
	script := s.header + s.trace("upgrading") + strings.Join(s.install(name, nil), " ") + "\n" + s.trace("upgraded")
	s.push(true, map[string]string{s.script: script, name: string(content)})

	s.ran("good bad good upgrading upgraded")
	s.changedTo(s.New, newVersion)
}

func (s *scenario) upgradeAndRollBack() {
	example, err := os.ReadFile(s.Example)
	s.check(err)

	// The example keeps its Unix line endings, as it does in a clone of the repository.
	pushExample := func(file, version string) {
		content, err := os.ReadFile(file)
		s.check(err)
		name := "pace-node-" + version + "-" + s.arch() + ".msi"
		s.pushUnchanged(true, map[string]string{
			"apply.cmd":         "@call upgrade\\apply.cmd\r\n@if errorlevel 1 exit 1\r\n",
			"upgrade/apply.cmd": string(example),
			"upgrade/" + name:   string(content),
		})
		s.changedTo(file, version)
	}
	pushExample(s.Old, oldVersion)
	pushExample(s.New, newVersion)

	s.await(s.Leader, "2 online", "status")
	s.run(s.Leader, "rollback", "--key="+s.key, "--soak=0", "--yes")
	s.changedTo(s.Old, oldVersion)
}

// arch returns the processor type of the target's program. pace-node --version ends with it.
func (s *scenario) arch() string {
	return path.Base(strings.TrimSpace(s.run(s.Target, s.node, "--version")))
}

// changedTo checks that the target runs the version of a package, with the same settings and identity as before.
func (s *scenario) changedTo(file, version string) {
	s.installed, s.version = file, version
	s.awaitVersion(version)
	s.contains(s.run(s.Target, s.node, "--print-surfaces"), "seed "+s.Seed)
	s.contains(s.run(s.Target, s.node, "--print-identity", "--json"), s.identity)
}

func (s *scenario) surviveKill() {
	s.leaveCrashReport()
	s.run(s.Target, s.kill...)
	if s.Wine {
		s.await(s.Target, "", "sc", "start", "PaceNode")
	}
	s.awaitVersion(s.version)

	// Only a node that is back in its fleet can apply a bundle.
	files := map[string]string{s.script: s.header + "echo back-again\n"}
	if s.onRealWindows() {
		// PowerShell 5.1 needs help with UTF-8, and with a program whose stderr is redirected.
		const script = "cmd /c 'echo warning 1>&2' 2>&1; if ('Köln'.Length -eq 4) { 'back-again' }"
		files = map[string]string{"apply.ps1": script}
	}
	s.push(true, files)
	s.await(s.Leader, "back-again", "show", s.id)
}

func (s *scenario) removePackage() {
	for _, probe := range s.probes {
		s.run(s.Target, probe...)
	}
	if s.Wine { // After an upgrade, Wine forgets which products are related. So the downgrade has left this one listed.
		s.run(s.Target, s.uninstall(s.Target.Upload(s.New))...)
	}
	s.run(s.Target, s.uninstall(s.Target.Upload(s.installed))...)

	for _, probe := range append(s.probes, []string{s.node, "--version"}) {
		if output, ok := s.Target.Exec(probe...); ok {
			s.t.Fatalf("%q still succeeds:\n%s", probe, output)
		}
	}
	s.run(s.Target, s.printProvisioned...) // The state stays.
}

// push rolls out a bundle, and returns what pacectl printed.
func (s *scenario) push(wantSuccess bool, files map[string]string) string {
	s.t.Helper()
	for name, content := range files {
		if filepath.Ext(name) == ".cmd" {
			files[name] = strings.ReplaceAll(content, "\n", "\r\n")
		}
	}
	return s.pushUnchanged(wantSuccess, files)
}

// pushUnchanged is push without the conversion of batch files to Windows line endings.
func (s *scenario) pushUnchanged(wantSuccess bool, files map[string]string) string {
	s.t.Helper()
	s.await(s.Leader, "2 online", "status")
	folder := s.Leader.Upload(bundletest.Folder(s.t, files))
	output, ok := s.Leader.Exec("push", folder, "--key="+s.key, "--soak=0", "--yes") // It asks after a rollback.
	if ok != wantSuccess {
		details, _ := s.Leader.Exec("show", s.id)
		s.t.Fatalf("push succeeded: %v\n%s\n%s", ok, output, details)
	}
	return output
}

// ran checks the words that all scripts so far have traced.
func (s *scenario) ran(want string) {
	s.t.Helper()
	if got := strings.Join(strings.Fields(s.run(s.Target, s.printTrace...)), " "); got != want {
		s.t.Fatalf("the scripts traced %q, want %q", got, want)
	}
}

func (s *scenario) awaitVersion(version string) {
	s.t.Helper()
	s.await(s.Target, `"version":"`+version+`"`, s.pacectl, "node", "--json")
}

// await repeats a command until it succeeds and prints text.
func (s *scenario) await(m Machine, text string, args ...string) string {
	s.t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(200 * time.Millisecond) {
		output, ok := m.Exec(args...)
		if ok && strings.Contains(output, text) {
			return output
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("%q never printed %q:\n%s", args, text, output)
		}
	}
}

func (s *scenario) run(m Machine, args ...string) string {
	s.t.Helper()
	output, ok := m.Exec(args...)
	if !ok {
		s.t.Fatalf("%q failed:\n%s", args, output)
	}
	return output
}

func (s *scenario) contains(output, text string) {
	s.t.Helper()
	if !strings.Contains(output, text) {
		s.t.Fatalf("%q is missing from:\n%s", text, output)
	}
}

func (s *scenario) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}
