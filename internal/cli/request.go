package cli

import (
	"fmt"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/host"
)

// pacectlScript returns a script for a root shell, which runs a command of pacectl on the session's node.
func pacectlScript(s *session.Session, command string) string {
	script := `PATH="$PATH:/opt/pace-node/bin" pacectl ` + command // macOS has it there.
	for _, flag := range s.NodeFlags {
		script += " " + host.ShellQuote(flag)
	}
	return script
}

// decode reads the JSON that pacectl printed on another machine. err is the error from running that pacectl.
// If err is not nil, decode returns it unchanged, so the caller needs only one check.
func decode[T any](answer []byte, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	doc, err := wire.DecodeDocument[T](answer)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", api.ErrUnreadableAnswer, err)
	}
	return &doc, nil
}
