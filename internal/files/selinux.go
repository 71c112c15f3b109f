package files

// A new path inherits its parent's SELinux label, which may be the wrong one. This file has such paths relabeled.

import (
	"errors"

	"pace-node/internal/files/ledger"
)

// relabel gives the new paths their SELinux labels. They stay due until that succeeds.
func (w *work) relabel() {
	if len(w.ledger.Unlabeled) == 0 {
		return
	}
	err := w.Tree.Relabel(w.ctx, w.ledger.Unlabeled)
	if w.ctx.Err() != nil {
		return
	}
	if err = errors.Join(err, w.Flush()); err != nil {
		w.fail(err)
		return
	}
	w.ledger.Unlabeled = nil
}

// unlabeledBy returns the paths that inherit their parent's SELinux label in a change.
// A file that replaces another file, or is restored, has a label of its own.
func (w *work) unlabeledBy(c change) []string {
	switch {
	case c.Content.Kind == ledger.Nothing || !w.Tree.HasSELinux():
		return nil
	case c.Content.Kind == ledger.File && c.Access.Label != "":
		return c.found.Missing
	}
	return append([]string{c.want.Path}, c.found.Missing...)
}
