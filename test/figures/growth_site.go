//go:build linux

package main

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"pace-node/test/lab"
)

// shape says how many of each thing a bundle and its machine have.
type shape struct {
	files, depth int // files in one listed folder, and how many folders deep it lies
	folders      int // subfolders of one listed folder, each with a file
	entries      int // entries that each place a folder with one file
	steps        int // entries that each have their own then command
	named        int // entries that are each only for one listed machine
	templates    int
	loops        int // templates that list all machines
	secretFiles  int // templates that each use one of the secrets
	actions      int // in one more template
	largeFiles   int // of 70 kB
	links        int // entries with link, and as many with absent
	ignored      int // files that git ignores, each by a pattern of its own
	lines        int // of one more file; each change rewrites every tenth line
	machines     int // in pace.yaml; each has a value of its own
	values       int // shared values that nothing uses
	patterns     int // in the key exclude
	commits      int // with 0, the folder is in no git repository

	secrets   int
	pushes    int // earlier pushes
	history   int // earlier runs on the machine
	arguments int // of the command for run
	printed   int // bytes that apply and that command print
}

// growingSite is a folder of some shape, and a fleet of one machine that starts when a command needs it.
type growingSite struct {
	*run
	shape
	node        *lab.Node
	hasStarted  bool
	folder, key string
	memory      string // a file system in memory, because flushes take long and need little CPU
	destination string
	version     int
	mayFail     bool
}

func (r *run) newGrowingSite(size shape) *growingSite {
	host := lab.NewHost(r)
	s := &growingSite{run: r, shape: size, folder: lab.TempDir(r), key: host.Dir + "/key", memory: lab.TempDir(r)}
	host.Mount("tmpfs", s.memory, "mode=0755") // diff compares no lines in a private folder.
	s.node = r.node(host, "alder")
	s.node.Dir, s.destination = s.memory+"/alder", s.memory+"/placed"

	s.writeFiles()
	s.writeOptions()
	s.writeCommits()
	return s
}

// measure returns the CPU time of a command. It first prepares what the command needs, which does not count.
func (s *growingSite) measure(command string) time.Duration {
	switch command {
	case "render":
		return s.cpuOf("render", s.folder)
	case "render-out":
		return s.cpuOf("render", s.folder, "--out="+s.memory+"/out")
	case "render-one":
		return s.cpuOf("render", s.folder, "alder")
	}

	s.start()
	key := "--key=" + s.key
	push := []string{"push", s.folder, key, "--soak=0", "--yes"}
	backup := []string{s.memory + "/backup", "--passphrase-file=" + s.key + ".pub"}
	switch command {
	case "dry-run":
		return s.cpuOf(append(push, "--dry-run")...)
	case "push":
		return s.cpuOf(push...)
	case "diff": // All files differ.
		s.version++
		s.writeFiles()
		defer s.writeFiles()
		defer func() { s.version-- }()
		return s.cpuOf("diff", s.folder, key)
	case "change":
		s.write("motd", "changed\n")
		s.commit()
		return s.cpuOf(push...)
	case "move": // All files are taken back, and as many are placed.
		s.destination += "-moved"
		s.writeOptions()
		return s.cpuOf(push...)
	case "revert": // All files change, and then apply fails.
		s.version++
		s.writeFiles()
		lab.Script(s, s.folder+"/apply", "false")
		s.mayFail = true
		return s.cpuOf(push...)
	case "take-back":
		s.write("pace.yaml", "files: []")
		return s.cpuOf(push...)
	case "rollback":
		return s.cpuOf("rollback", fmt.Sprint(max(s.pushes, 1)), key, "--soak=0", "--yes")
	case "drift": // Somebody has edited all files.
		s.node.Host.Run("find", s.destination, "-type", "f", "-exec", "truncate", "--size=5", "{}", "+")
		return s.cpuOf("apply", "alder")
	case "apply", "output", "history", "show":
		return s.cpuOf(command, "alder")
	case "run":
		return s.cpuOf(append([]string{"run", "alder", key, "--", "sh", "-c", s.printer()},
			strings.Fields(strings.Repeat("word ", s.arguments))...)...)
	case "run-folder":
		return s.cpuOf("run", "alder", key, "--folder="+s.folder, "--", "true")
	case "secret-set":
		return s.setSecret("another")
	case "secret-remove": // The attempt fails, because a template needs that secret.
		s.mayFail = true
		return s.cpuOf("secret", "remove", "secret-0", "--yes")
	case "secret-list":
		return s.cpuOf("secret", "list")
	case "debug":
		return s.cpuOf("debug", s.memory+"/debug.zip")
	case "backup":
		return s.cpuOf(append([]string{"backup"}, backup...)...)
	case "restore":
		s.node.Stop()
		s.node.Host.Run("rm", "-r", s.node.Dir)
		return s.cpuOf(append([]string{"restore", "--yes"}, backup...)...)
	}
	panic("unknown command " + command)
}

// start starts the machine, and gives it its secrets and its history.
func (s *growingSite) start() {
	if s.hasStarted {
		return
	}
	s.hasStarted = true
	s.node.Host.Run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", s.key)
	s.node.Start().Run("trust", s.key+".pub")
	for i := range s.secrets {
		s.setSecret(fmt.Sprint("secret-", i))
	}
	for i := range s.pushes {
		s.write("motd", fmt.Sprintln("push", i))
		s.node.Run("push", s.folder, "--key="+s.key, "--soak=0", "--yes")
	}
	for range s.history {
		s.node.Run("run", "alder", "--key="+s.key, "--", "true")
	}
}

// setSecret uses a value with characters that each quoting function changes.
func (s *growingSite) setSecret(name string) time.Duration {
	return s.cpuWithInput(rand.Text()+`'"<&/ =`, "secret", "set", name, "--all", "--yes", "--key="+s.key)
}

func (s *growingSite) cpuOf(args ...string) time.Duration { return s.cpuWithInput("", args...) }

// cpuWithInput runs pacectl. It returns the CPU time of that and its children, and of the node meanwhile.
func (s *growingSite) cpuWithInput(input string, args ...string) time.Duration {
	nodeCPU := func() time.Duration { return 0 }
	if s.hasStarted && s.node.Running() {
		nodeCPU = func() time.Duration { return lab.UsageOf(s, s.node.PID()).CPU }
	}
	cmd := lab.Command(append([]string{filepath.Dir(s.binary()) + "/pacectl", "--state-dir=" + s.node.Dir}, args...)...)
	cmd.Env = append(cmd.Env, "XDG_CONFIG_HOME="+s.memory)
	cmd.Stdin = strings.NewReader(input)

	const differs, wasCut = 3, 65
	before := nodeCPU()
	_, err := s.node.Host.Output(cmd)
	exit := cmd.ProcessState.ExitCode()
	if isExpected := (args[0] == "diff" && exit == differs) || exit == wasCut || s.mayFail; !isExpected {
		lab.Check(s, err)
	}
	return nodeCPU() - before + cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}

func (s *growingSite) printer() string {
	return fmt.Sprint("yes a line of output | head -c ", s.printed)
}

func (s *growingSite) write(name, text string) {
	lab.Check(s, os.MkdirAll(filepath.Dir(s.folder+"/"+name), 0o755))
	lab.Check(s, os.WriteFile(s.folder+"/"+name, []byte(text), 0o644))
}

// writeFiles writes all files but pace.yaml. Their content depends on s.version.
func (s *growingSite) writeFiles() {
	writeEach := func(count int, name, more string) {
		for i := range count {
			s.write(fmt.Sprintf(name, i), fmt.Sprintf("file = %d\nversion = %d\n%s\n", i, s.version, more))
		}
	}
	settings := strings.Repeat("setting = a usual value\n", 10)
	writeEach(s.files, "conf/"+strings.Repeat("in/", s.depth)+"%d.conf", settings)
	writeEach(s.folders, "conf/folder-%d/file.conf", settings)
	writeEach(s.entries+s.steps, "entries/%d/file.conf", settings)
	writeEach(s.templates, "conf/%d.tmpl", `{{ .Name }} {{ .Values.domain }} {{ .Values.addr | default "none" }}`)
	writeEach(s.loops, "conf/all-%d.tmpl", `{{ range machines "all" }}{{ .Name }} {{ .Values.addr }} {{ end }}`)

	writeEach(s.largeFiles, "conf/%d.large", strings.Repeat(settings, 300))
	writeEach(s.ignored, "conf/%d.ignored", "")
	for i := range s.secretFiles {
		s.write(fmt.Sprintf("conf/secret-%d.tmpl", i), fmt.Sprintf(`%d {{ secret "secret-%d" }}`, i, i%s.secrets))
	}
	if s.actions > 0 {
		s.write("conf/long.tmpl", strings.Repeat("{{ .Name }} {{ .Values.domain }}\n", s.actions/2))
	}

	var long strings.Builder
	for line := range s.lines {
		if line%10 == 0 {
			fmt.Fprint(&long, s.version)
		}
		fmt.Fprintln(&long, "line", line)
	}
	s.write("conf/long.conf", long.String())
	s.write("motd", fmt.Sprintln("version", s.version))
	lab.Script(s, s.folder+"/apply", s.printer())
}

func (s *growingSite) writeOptions() {
	var text strings.Builder
	addEach := func(count int, format string) {
		for i := range count {
			text.WriteString(strings.NewReplacer("$N", fmt.Sprint(i), "$TO", s.destination).Replace(format) + "\n")
		}
	}
	addEach(1, "files:\n- {from: motd, to: $TO/motd}\n- {from: conf/, to: $TO/conf/}")
	addEach(s.entries, "- {from: entries/$N/, to: $TO/$N/}")
	addEach(s.steps, "- {from: entries/$N/file.conf, to: $TO/step-$N, then: echo step $N}")
	addEach(s.named, "- {from: motd, to: $TO/own, only: m$N}")
	addEach(s.links, "- {link: /dev/null, to: $TO/link-$N}\n- {absent: true, to: $TO/absent-$N}")
	addEach(1, "values:\n  domain: example.org")
	addEach(s.shape.values, "  shared$N: value")
	addEach(min(s.machines, 1), "machines:\n  alder: {values: {addr: first}}")
	addEach(s.machines, "  m$N: {labels: {role: web}, values: {addr: host$N}}")
	addEach(min(s.patterns, 1), "exclude:")
	addEach(s.patterns, `- "*.old$N"`)
	s.write("pace.yaml", text.String())

	text.Reset()
	if addEach(s.ignored, "/conf/$N.ignored"); s.ignored > 0 {
		s.write(".gitignore", text.String())
	}
}

func (s *growingSite) git(input string, args ...string) {
	cmd := lab.Command(append([]string{"git", "-C", s.folder, "-c", "user.name=A", "-c", "user.email=a@example.org",
		"-c", "gc.auto=0", "-c", "maintenance.auto=false"}, args...)...)
	cmd.Stdin = strings.NewReader(input)
	_, err := s.node.Host.Output(cmd)
	lab.Check(s, err)
}

func (s *growingSite) writeCommits() {
	if s.commits == 0 {
		return
	}
	var stream strings.Builder
	for i := range s.commits {
		fmt.Fprintf(&stream, "commit refs/heads/main\ncommitter A <a@example.org> %d +0000\ndata 0\n"+
			"M 644 inline motd\ndata <<END\n%[1]d\nEND\n", 1_700_000_000+i)
	}
	s.git("", "init", "--initial-branch=main")
	s.git(stream.String(), "fast-import")
	s.commit()
}

func (s *growingSite) commit() {
	if s.commits > 0 {
		s.git("", "add", ".")
		s.git("", "commit", "--message=change")
	}
}
