package config

import (
	"cmp"
	"fmt"
)

// Exit statuses of pace-node and pacectl. The names that begin with EX_ are from sysexits.h.
const (
	ExitOK       = 0
	ExitFailed   = 1
	ExitUsage    = 2  // invalid usage
	ExitDiffers  = 3  // pacectl diff has found differences
	ExitRefused  = 4  // the fleet refused the request
	ExitNoAnswer = 5  // no node answered, or the fleet has no leader
	ExitAltered  = 65 // a script's output was cut, or a secret in it was masked (EX_DATAERR)
	ExitDeferred = 75 // nothing failed, but a part is not done yet (EX_TEMPFAIL)
	ExitConfig   = 78 // invalid configuration (EX_CONFIG); systemd does not retry
)

const seeHelp = "see pace-node --help"

// UsageError reports a malformed command line.
type UsageError struct{ What, Remedy string }

func usageError(what, remedy string) error { return &UsageError{What: what, Remedy: remedy} }

func (e *UsageError) Error() string { return e.What + "; " + e.Remedy }

// InvalidError reports an invalid value, key or file. Any field except Why may be empty.
type InvalidError struct {
	Where  string // "environment", or a file and line; "" for the command line
	Key    string // the setting, as it is spelled at Where: --listen, PACE_LISTEN or listen
	Value  string // "" if it may be a secret
	Why    string
	Remedy string
}

func (e *InvalidError) Error() string {
	if e.Remedy == "" {
		return e.Reason()
	}
	return e.Reason() + "; " + e.Remedy
}

// Reason says what is invalid, where and why.
func (e *InvalidError) Reason() string {
	text := e.Why
	if e.Value != "" {
		text = fmt.Sprintf("invalid %s %s: %s", e.Key, quote(e.Value), text)
	} else if e.Key != "" {
		text = fmt.Sprintf("invalid %s: %s", e.Key, text)
	}
	if e.Where != "" {
		text = e.Where + ": " + text
	}
	return text
}

// Hint says how to fix the error. It is never empty.
func (e *InvalidError) Hint() string {
	return cmp.Or(e.Remedy, "correct or remove the setting; "+seeHelp)
}

// quote quotes and shortens user input for an error message.
func quote(text string) string {
	const limit = 80
	if len(text) > limit {
		return fmt.Sprintf("%q...", text[:limit])
	}
	return fmt.Sprintf("%q", text)
}
