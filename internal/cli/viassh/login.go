package viassh

// This file starts the system's ssh. The user's ~/.ssh/config says how to reach a host and how to log in.
// It must not change what runs there.

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"pace-node/internal/util/async"
	"pace-node/internal/util/lazy"
	"pace-node/internal/util/limit"
)

const (
	// Each of these is four options of ssh in one word:
	//   - -a turns off agent forwarding, because the host could sign bundles with the agent.
	//   - -x keeps the host away from the display.
	//   - -t asks for a terminal, and -T for none.
	//   - -oServerAliveInterval=15 probes a silent host every 15 seconds. ssh gives up after about a minute.
	withTerminal    = "-axtoServerAliveInterval=15"
	withoutTerminal = "-axToServerAliveInterval=15"

	// sshExitTimeout is how long to wait for the last messages of ssh. A shared connection may keep the pipe open.
	sshExitTimeout = time.Second

	// traceGreeting makes ssh report a connection that ends before the host's greeting. Newer versions of ssh leave
	// that out, and so print the same for a busy sshd as for an account that PAM denies. See withoutTrace.
	traceGreeting = "-oLogVerbose=*:kex_exchange_identification():*"

	// hostPrompts is the login method with which a host asks its own questions, such as for a one-time code.
	hostPrompts = "keyboard-interactive"
)

// commandOnly has the values with which ssh runs our command, and does nothing else.
var commandOnly = [][2]string{
	{"remotecommand", "none"},
	{"sessiontype", "default"},
	{"stdinnull", "no"},
	{"forkafterauthentication", "no"},
	{"permitlocalcommand", "no"},
	{"clearallforwardings", "yes"},
}

// Command returns the ssh that runs command on host, without a terminal. options win over all other settings.
func Command(ctx context.Context, host, command string, options ...string) *exec.Cmd {
	return login(ctx, withoutTerminal, host, command, options...)
}

// login is Command for either mode, withTerminal or withoutTerminal.
func login(ctx context.Context, mode, host, command string, options ...string) *exec.Cmd {
	args := slices.Concat(options, []string{mode}, overrides(userSettings(ctx, host)), []string{"--", host, command})
	ssh := SSH(ctx, args...)
	ssh.WaitDelay = sshExitTimeout
	return ssh
}

// userSettings returns the settings that ssh would use for host, by their names in lower case.
// If ssh fails, there are none, and the login itself reports why.
func userSettings(ctx context.Context, host string) map[string]string {
	output, _ := exec.CommandContext(ctx, "ssh", "-G", "-T", "--", host).Output()
	settings := map[string]string{}
	for line := range strings.Lines(string(output)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		settings[name] = value
	}
	return settings
}

// HostName returns the name or address that ssh connects to for host, which may be an alias. It is "" if ssh fails.
func HostName(ctx context.Context, host string) string { return userSettings(ctx, host)["hostname"] }

// overrides returns the options that correct the user's settings. It names only settings that ssh has printed,
// because an older ssh refuses an option that it does not know.
func overrides(settings map[string]string) (options []string) {
	for _, setting := range commandOnly {
		name, wanted := setting[0], setting[1]
		if value, known := settings[name]; known && value != wanted {
			options = append(options, "-o"+name+"="+wanted)
		}
	}

	// With keyboard-interactive, the host words the prompt, and can overwrite the name that ssh puts in front.
	// So a hacked birch could ask for the "Password for sudo on alder", or for the signing key's passphrase.
	// Before OpenSSH 8.7, either of two settings turns that method on.
	for _, name := range []string{"kbdinteractiveauthentication", "challengeresponseauthentication"} {
		if settings[name] == "yes" && !strings.Contains(settings["preferredauthentications"], hostPrompts) {
			options = append(options, "-o"+name+"=no")
		}
	}

	// Without ControlPersist, a shared connection ends with the ssh that has opened it. pacectl ends its ssh when its
	// own work is done, which would break all other sessions. This option still uses a connection that exists.
	if settings["controlpersist"] == "no" {
		options = append(options, "-oControlMaster=no")
	}

	if settings["logverbose"] == "none" {
		options = append(options, traceGreeting)
	}

	if settings["proxyjump"] != "" || settings["proxycommand"] != "" {
		// A time limit could end the proxy's password prompt. And a quiet proxy that refuses the login would look busy.
		return options
	}

	// The user needs ssh's reason for a failure, and so does RetryWhileBusy.
	if slices.Contains([]string{"SILENT", "QUIET", "FATAL"}, settings["loglevel"]) {
		options = append(options, "-oLogLevel=ERROR")
	}
	if settings["connecttimeout"] == "none" { // The system would wait minutes for a dead host.
		options = append(options, "-oConnectTimeout=10")
	}
	return options
}

// SSH returns an ssh that ends with ctx.
func SSH(ctx context.Context, args ...string) *exec.Cmd {
	ssh := exec.CommandContext(ctx, "ssh", args...)
	// Try SIGTERM first, because SIGKILL would leave the terminal without echo. Windows can only kill.
	ssh.Cancel = func() error {
		if ssh.Process.Signal(syscall.SIGTERM) == nil {
			return nil
		}
		return ssh.Process.Kill()
	}
	return ssh
}

const (
	// maxBusyTries and busyBackoff give a busy sshd about 20 seconds.
	maxBusyTries = 10
	// maxLateDrops limits the connections that end after the greeting. Each may be a denied login.
	maxLateDrops = 2
	// maxBusyTime ends the retries for a host that only poses as busy, and lets each try hang.
	maxBusyTime = time.Minute
	// maxHeld is far more bytes than ssh prints about one dropped connection.
	maxHeld = 4 << 10
)

var busyBackoff = limit.Backoff{First: 250 * time.Millisecond, Max: 4 * time.Second, Jitter: 0.5}

// RetryWhileBusy calls run, and calls it again if the host's sshd has dropped the connection before the login.
// By default, sshd starts to do that once ten connections have not logged in yet (MaxStartups).
//
// A busy sshd hangs up before its greeting. A later drop may also mean that PAM has denied the account after a good
// key, so it is retried only once.
//
// run must give its stderr to ssh, and must wait for ssh before it returns an error.
// No other failure is retried: a command must not run twice, and wrong passwords could lock the account.
func RetryWhileBusy(ctx context.Context, stderr io.Writer, run func(stderr io.Writer) error) error {
	began := time.Now()
	lateDrops := 0
	for tries := 1; ; tries++ {
		messages := &loginMessages{to: stderr}
		err := run(messages)
		dropped, late := messages.drop()
		if late {
			lateDrops++
		}
		mayRetry := tries < maxBusyTries && lateDrops < maxLateDrops && time.Since(began) < maxBusyTime
		if err != nil && dropped && mayRetry {
			if async.Sleep(ctx, busyBackoff.Jittered(tries, rand.Float64())) {
				continue
			}
		}
		messages.release()
		return err
	}
}

var (
	// droppedLine is how ssh says that a connection has ended before any command could start.
	// Group 1 matches only if that was before the greeting.
	droppedLine = lazy.Regexp(`(?m)^(?:(\w+_exchange_identification: |banner exchange: .*(?:pipe|peer))|` +
		`Connection closed by )`)
	// aroundDrop matches that line, and the lines that may come with it.
	aroundDrop = lazy.Regexp(`\A((\w+_exchange_identification: |Connection (closed|reset) by |` +
		`banner exchange: |mux_client_request_session: |Control socket connect).*\n)+\z`)
	// deniedWithHostPrompts is how ssh reports a failed login to a host that offers hostPrompts.
	deniedWithHostPrompts = lazy.Regexp(`Permission denied \(.*` + hostPrompts + `.*\n\z`)

	// These match the lines of traceGreeting: one for debugging, the start of one about a drop, and the start of any.
	tracedDetail = lazy.Regexp(`(?m)^debug\d: ` + traceTag + `.*\n`)
	tracedDrop   = lazy.Regexp(`(?m)^` + traceTag + `(Connection closed |read: )`)
	tracedOther  = lazy.Regexp(`(?m)^` + traceTag)
)

// traceTag matches a text such as "kex.c:kex_exchange_identification():1383 (pid=7): ".
const traceTag = `.*?:kex_exchange_identification\(\):\d+(?: \(.*?pid=\d+\))?: `

// withoutTrace turns the lines of traceGreeting into what older versions of ssh print without that option.
func withoutTrace(text []byte) []byte {
	if !bytes.Contains(text, []byte("kex_exchange_identification()")) { // A command may print much text.
		return text
	}
	text = tracedDetail().ReplaceAll(text, nil)
	text = tracedDrop().ReplaceAll(text, []byte("kex_exchange_identification: $1"))
	return tracedOther().ReplaceAll(text, nil)
}

// loginMessages is the standard error of ssh. It holds back the report of a dropped connection, which a retry may make
// pointless. Any other text shows that the login has got further, and from then on all text passes at once.
type loginMessages struct {
	to io.Writer

	mu       sync.Mutex // An ssh that has logged in goes on writing while RetryWhileBusy returns.
	held     []byte
	released bool
}

func (m *loginMessages) Write(text []byte) (int, error) {
	m.mu.Lock()
	m.held = append(m.held, withoutTrace(text)...) // ssh writes each of its lines at once.
	passes := len(m.held) > 0 && (m.released || len(m.held) > maxHeld || !aroundDrop().Match(m.held))
	m.mu.Unlock()

	if passes {
		m.release()
	}
	return len(text), nil
}

// drop reports whether the connection has ended before any command could start, and whether after the greeting.
// Only the first report counts. If a jump host denies the login, the real host's greeting is then missing too.
func (m *loginMessages) drop() (dropped, late bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	first := droppedLine().FindSubmatch(m.held)
	return first != nil, first != nil && first[1] == nil
}

func (m *loginMessages) release() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if deniedWithHostPrompts().Match(m.held) {
		m.held = append(m.held, "For a login with a one-time code, set this for the host in ~/.ssh/config: "+
			"PreferredAuthentications publickey,"+hostPrompts+"\n"...)
	}
	if m.to != nil && len(m.held) > 0 {
		_, _ = m.to.Write(m.held) // If standard error is broken, nobody is left to tell.
	}
	m.held = nil
	m.released = true
}
