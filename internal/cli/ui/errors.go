package ui

import (
	"fmt"

	"pace-node/internal/api"
	"pace-node/internal/machine/config"
)

// UsageError is the error for a command that was typed wrongly. hint says what to type instead.
func UsageError(hint, format string, args ...any) error {
	return &api.Failure{Code: api.CodeUsage, Exit: config.ExitUsage, Reason: fmt.Sprintf(format, args...), Remedy: hint}
}

// Refusal is the error for a valid command that a rule forbids.
// code is the error's name for scripts, such as api.CodeOtherFleet. hint tells a person what to run next.
func Refusal(code, hint, format string, args ...any) error {
	return &api.Failure{Code: code, Exit: config.ExitRefused, Reason: fmt.Sprintf(format, args...), Remedy: hint}
}

// ExitStatus is an error that only sets the exit status. A command returns it when it has already printed its result.
type ExitStatus int

func (s ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(s)) }
