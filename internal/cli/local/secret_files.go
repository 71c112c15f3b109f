package local

// pacectl takes back the files with a secret itself, as the account that owns the executor's folder.
// The executor does not offer that, because a hacked node could then change files as root without a signature.

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"

	"pace-node/internal/executor/trust"
	"pace-node/internal/files"
	"pace-node/internal/format/messages"
	"pace-node/internal/system/power"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// SecretFiles returns the placed files that hold a secret. It returns ErrSudo if this account cannot read their list.
func (m *Machine) SecretFiles(ctx context.Context) (found []messages.SecretFile, err error) {
	err = m.withHome(func(home trust.Home) (err error) {
		found, err = files.ForLeave(home.Dir, "").SecretFiles(ctx)
		return err
	})
	if errors.Is(err, fs.ErrPermission) {
		return nil, ErrSudo
	}
	return found, err
}

// TakeBackSecretFiles deletes each of SecretFiles, or restores its original. It prints what it does to out.
func (m *Machine) TakeBackSecretFiles(ctx context.Context, out io.Writer) error {
	return m.withHome(func(home trust.Home) error {
		machine := files.ForLeave(home.Dir, "")
		machine.Flush = power.System{}.Flush
		return machine.TakeBackSecretFiles(ctx, out)
	})
}

// NameSecretFiles names all of the files, because nothing else lists them once the machine has left its fleet.
func NameSecretFiles(found []messages.SecretFile) string {
	return strings.Join(slicesx.Map(found, func(file messages.SecretFile) string {
		if file.Edited {
			return display.Sentence(file.Path) + " (edited)"
		}
		return display.Sentence(file.Path)
	}), ", ")
}
