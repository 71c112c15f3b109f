package rootshell

import (
	"context"
	"errors"
	"io"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/cli/ui"
	"pace-node/internal/machine/config"
	"pace-node/internal/system/process"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
)

const (
	// AtOnce is how many hosts to work on at the same time.
	AtOnce = 8
	// passwordTries is how often the user may type one host's password, as with sudo itself.
	passwordTries = 3
	// sudoWithPassword reads the password from standard input. It prints no prompt, and ignores an earlier sudo.
	sudoWithPassword = "sudo -S -k -p '' "
)

var (
	errWantsPassword = errors.New("sudo wants a password")
	// askPassword is a variable for the tests.
	askPassword = process.AskPassphrase
)

// OpenAsRoot logs in to one host, and becomes root there. It asks for sudo's password if it needs to.
func OpenAsRoot(ctx context.Context, out *ui.Console, name string) (*Shell, error) {
	shell, err := Open(ctx, name, out.Stderr)
	if err != nil {
		return nil, err
	}
	if err := BecomeRoot(out, []*Shell{shell})[0]; err != nil {
		shell.Close()
		return nil, err
	}
	return shell, nil
}

// BecomeRoot makes each shell run its further scripts as root, and returns an error or nil for each.
//
// A hacked host can keep the password that it gets. So a password goes only to the host for which it was typed,
// unless the user agrees to share it.
func BecomeRoot(out *ui.Console, shells []*Shell) []error {
	errs := make([]error, len(shells))
	async.Parallel(shells, AtOnce, func(i int, shell *Shell) { errs[i] = shell.rootWithoutPassword() })

	var waiting []int // indexes of shells
	var names []string
	for i, err := range errs {
		if errors.Is(err, errWantsPassword) {
			waiting = append(waiting, i)
			names = append(names, shells[i].Host)
		}
	}

	shared := "" // the password that all hosts may get
	for position, i := range waiting {
		if shared != "" {
			errs[i] = shells[i].rootWithPassword(shared)
			if _, refused := errors.AsType[*ScriptError](errs[i]); !refused {
				continue
			}
		}

		var password string
		password, errs[i] = shells[i].askUntilRoot(out)
		isFirstOfSeveral := position == 0 && len(waiting) > 1
		if isFirstOfSeveral && errs[i] == nil && out.Interactive() {
			others := strings.Join(names[1:], ", ")
			out.Note("a hacked host could keep a password that it gets. To type one for each host, answer no")
			if out.Agrees("Send the same password to " + others + "?") {
				shared = password
			}
		}
	}
	return errs
}

// rootWithoutPassword succeeds if the login is root's, or if sudo needs no password.
func (s *Shell) rootWithoutPassword() error {
	const script = `if [ "$(id -u)" = 0 ]; then echo root; elif command -v sudo >/dev/null; then echo sudo; fi`
	found, err := s.Run(script, "")
	switch {
	case err != nil:
		return err
	case string(found) == "root\n":
		return nil
	case string(found) != "sudo\n":
		return s.noRoot("your account on "+s.Host+" is not root, and there is no sudo",
			"Install sudo there, or log in as root: "+s.rootLogin())
	}

	err = s.startRootLoop("sudo -n ", "")
	refusal, refused := errors.AsType[*ScriptError](err)
	switch {
	case !refused:
		return err
	case strings.Contains(refusal.Messages, "must have a tty"):
		return s.noRoot("sudo on "+s.Host+" works only in a terminal",
			`Remove "Defaults requiretty" there with visudo, or log in as root: `+s.rootLogin())
	}
	// Each sudo words its other refusals differently. If a password does not help, the user then sees the reason.
	return errWantsPassword
}

// askUntilRoot asks for the password until sudo accepts it, and returns it.
func (s *Shell) askUntilRoot(out *ui.Console) (password string, err error) {
	for tries := 1; ; tries++ {
		if s.ctx.Err() != nil {
			return "", s.ctx.Err()
		}
		typed, err := askPassword("Password for sudo on " + display.Sentence(s.Host) + ": ")
		if errors.Is(err, process.ErrInterrupted) {
			return "", err
		}
		if err != nil || len(typed) == 0 {
			return "", s.noRoot("sudo on "+s.Host+" wants a password, and none was typed",
				"Run this in a terminal and type it, or use an account whose sudo needs no password.")
		}

		err = s.rootWithPassword(string(typed))
		if _, refused := errors.AsType[*ScriptError](err); !refused {
			return string(typed), err
		}
		if tries == passwordTries {
			return "", s.noRoot("sudo has refused: "+err.Error(),
				"Check that this works: ssh -t "+display.Argument(s.Host)+" sudo sh -c id")
		}
		out.Note("the password is wrong, or your account may not use sudo. To skip this host, press Enter")
	}
}

// rootWithPassword first tries the password with a sudo that gets no other input. After a wrong password, sudo asks
// again. On the shell's own input it would wait for ever, or take the next commands for further guesses.
func (s *Shell) rootWithPassword(password string) error {
	if _, err := s.Run(sudoWithPassword+"sh -c :", password+"\n"); err != nil {
		return err
	}
	return s.startRootLoop(sudoWithPassword, password+"\n")
}

// startRootLoop runs a second commandLoop through sudo, which takes over the shell's input and output.
// If sudo refuses, the error is a ScriptError, and the account's own loop goes on.
func (s *Shell) startRootLoop(sudo, input string) error {
	command := s.commandLine(sudo + "sh -c " + quoteOnOneLine(s.loop()))
	var refusal *ScriptError
	err := s.exchange(io.MultiReader(command, strings.NewReader(input)), func(func()) error {
		word, err := s.readToMarker(&limitedBuffer{})
		if err != nil || word == "ready" {
			return err
		}
		if refusal, err = s.readResult(word); err == nil && refusal == nil {
			return errInvalidAnswer // sudo has succeeded without running the loop.
		}
		return err
	})
	if err == nil && refusal != nil {
		return refusal
	}
	return err
}

func (s *Shell) rootLogin() string { return "root@" + s.Host[strings.LastIndex(s.Host, "@")+1:] }

func (s *Shell) noRoot(reason, remedy string) error {
	return &api.Failure{Code: api.CodePermission, Exit: config.ExitFailed, Reason: reason, Remedy: remedy}
}
