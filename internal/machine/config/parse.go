package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// A one-shot flag runs one command in place of the node. These one-shot flags change which sources are read.
const (
	flagCheck     = "check-arguments"
	flagHelp      = "help"
	flagVersion   = "version"
	flagInstall   = "install-service"
	flagUninstall = "uninstall-service"
)

// Parse reads pace-node's arguments, without the program name, and then the environment, the stored settings and
// the --config file. The first source that sets an option wins. env, stored and readFile may each be nil.
// The stored settings are those that --install-service has saved for the service, as in /etc/default/pace-node.
//
// --help, --version and --check-arguments read only args. --check-arguments also validates arguments
// of the form PACE_NAME=VALUE as stored settings.
//
// The error is a *UsageError or a *InvalidError; with --check-arguments it is always a *InvalidError.
// After an error, only Config.JSON and OneShot.Name are meaningful.
func Parse(args []string, env func(string) (string, bool), stored func() (map[string]Stored, error),
	readFile func(string) ([]byte, error)) (Config, OneShot, error) {
	l := newLoader()
	call, err := l.parseFlags(args) // call is the one-shot flag. Without one, call.Name is "" and the node runs.

	l.command = call.Name
	switch call.Name {
	case flagHelp, flagVersion:
		return Config{JSON: wantsJSON(args, nil)}, call, err
	case flagCheck:
		env = nil // wantsJSON must not read the environment either.
		// Every error of parseFlags is a *UsageError, so the else branch drops no error.
		if usage, ok := errors.AsType[*UsageError](err); ok {
			err = &InvalidError{Why: usage.What, Remedy: usage.Remedy}
		} else {
			err = l.load(nil, l.storedFromArguments, nil) // no environment, and no file
		}
	default:
		if call.Name == flagUninstall { // Broken settings must not prevent an uninstall, so it does not read them.
			stored, readFile = nil, nil
		}
		if err == nil {
			err = l.refuseMisplacedFlags(call.Name)
		}
		if err == nil {
			err = l.load(env, stored, readFile)
		}
	}

	if err != nil {
		return Config{JSON: wantsJSON(args, env)}, call, err
	}
	return *l.config, call, nil
}

// refuseMisplacedFlags returns an error if a flag is given without the command that it belongs to.
// command is the name of the one-shot flag, or "" for the node.
func (l *loader) refuseMisplacedFlags(command string) error {
	given := func(name string) bool { return l.config.Flags[name] != nil }

	// --scheduler names the machine that a one-shot command is sent to.
	if command == "" && given("scheduler") {
		return usageError("--scheduler needs a command to send", "add one, such as --cluster-status")
	}

	if given("purge") && command != flagUninstall {
		return usageError("--purge is only for the uninstall", "add --uninstall-service")
	}
	if given("purge") && (given("state-dir") || given("config")) {
		return usageError("--purge deletes only the state directory that the service's own settings name",
			"leave out --state-dir and --config")
	}

	forService := command == flagInstall || command == flagUninstall
	misplacedFirewallAllow := given("firewall-allow") && command != flagInstall
	misplacedServiceName := given("service-name") && !forService
	if misplacedFirewallAllow || misplacedServiceName {
		return usageError("--firewall-allow and --service-name are only for the install", "add --install-service")
	}
	return nil
}

// LoadClient reads pacectl's settings, from the same sources as Parse.
// args holds only --state-dir=, --config=, --scheduler= and --json.
func LoadClient(args []string, env func(string) (string, bool), stored func() (map[string]Stored, error),
	readFile func(string) ([]byte, error)) (Config, error) {
	// pacectl reads its settings like any one-shot flag that talks to a node.
	c, _, err := Parse(append([]string{"--cluster-status"}, args...), env, stored, readFile)
	return c, err
}

// parseFlags collects the options' values without validating them, and returns the one-shot flag.
func (l *loader) parseFlags(args []string) (OneShot, error) {
	set := pflag.NewFlagSet("pace-node", pflag.ContinueOnError)
	set.Usage = func() {} // Keep pflag from printing a help of its own.
	for _, group := range l.options.groups {
		set.AddFlagSet(group)
	}

	given := l.config.Flags
	var call OneShot
	if slices.Contains(beforeDashes(args), "--check-arguments") {
		call.Name = flagCheck // Set this now, because pflag may fail before it reaches that flag.
	}

	hasSecret := false
	err := set.ParseAll(args, func(flag *pflag.Flag, text string) error {
		opt := flag.Value.(*option)
		if given[opt.name] != nil && !opt.list {
			return usageError("--"+opt.name+" is given twice", "give it once")
		}
		given[opt.name] = append(given[opt.name], opt.splitCommas(text)...)
		if opt.has(secret) {
			hasSecret = true
		}
		if opt.has(oneShot) {
			return call.choose(opt, text)
		}
		return nil
	})
	if errors.Is(err, pflag.ErrHelp) {
		return OneShot{Name: flagHelp}, nil
	}
	if err != nil {
		return call, flagError(err)
	}

	l.arguments = set.Args()
	return call, l.checkArguments(call, hasSecret)
}

// checkArguments refuses arguments that are not flags, except for the settings of --check-arguments.
func (l *loader) checkArguments(call OneShot, hasSecret bool) error {
	const longestWord = 24
	for _, arg := range l.arguments {
		isSetting := strings.HasPrefix(arg, "PACE_") && strings.Contains(arg, "=")
		if isSetting && call.Name == flagCheck {
			continue
		}

		// Do not show the argument if it may be a secret. A long one may be an invite. If a secret option was given,
		// the shell may have split its value at a space.
		if hasSecret || len(arg) > longestWord {
			return usageError("unexpected argument", "write --flag=VALUE, and quote values that contain spaces")
		}
		return usageError("unexpected argument "+quote(arg), "for commands, see pacectl --help")
	}
	return nil
}

// choose records a one-shot flag in call, and validates and sets its value. A second one-shot flag is an error.
// The exception is --check-arguments: call then stays as it is, and the other flag's value is still validated.
func (call *OneShot) choose(opt *option, arg string) error {
	switch {
	case opt.name == flagHelp:
		return pflag.ErrHelp
	case call.Name == "":
		call.Name = opt.name
		if opt.placeholder != "" { // it takes a value
			call.Arg = arg
		}
	case call.Name != flagCheck:
		return usageError(fmt.Sprintf("--%s and --%s cannot be combined", call.Name, opt.name), "run one at a time")
	}

	if err := opt.set(arg); err != nil {
		return usageError(fmt.Sprintf("invalid --%s %s: %v", opt.name, quote(arg), err), seeHelp)
	}
	return nil
}

// flagError turns an error from pflag into a *UsageError, unless it is one already.
func flagError(err error) error {
	if errors.As(err, new(*UsageError)) {
		return err
	}
	what, _, _ := strings.Cut(err.Error(), "=") // a mistyped flag's value may be a secret
	return usageError(what, seeHelp)
}

// wantsJSON finds --json or PACE_JSON even if the command line does not parse.
func wantsJSON(args []string, env func(string) (string, bool)) bool {
	var last string
	if env != nil {
		last, _ = env("PACE_JSON")
	}
	for _, arg := range beforeDashes(args) {
		if arg == "--json" {
			last = "true"
		} else if s, ok := strings.CutPrefix(arg, "--json="); ok {
			last = s
		}
	}
	wanted, _ := parseBool(last)
	return wanted
}

// beforeDashes returns the arguments before "--". The arguments after it are never flags.
func beforeDashes(args []string) []string {
	if i := slices.Index(args, "--"); i >= 0 {
		return args[:i]
	}
	return args
}
