package cli

import (
	"cmp"
	"io"
	"io/fs"
	"os"
	"strings"

	"pace-node/internal/cli/markdown"
	"pace-node/internal/cli/pager"
	"pace-node/internal/cli/session"
)

// The size of a terminal that does not report one, such as a serial console.
const (
	usualWidth  = 80
	usualHeight = 24
)

// showPage shows in a terminal what readPage finds under that name. Only Markdown is formatted.
func showPage(s *session.Session, pages fs.FS, name string) error {
	if !isMarkdown(name) {
		text, _ := readFileOrFolder(pages, name)
		return showLongText(s, text)
	}

	file, _, _ := strings.Cut(name, "#")
	source, _ := readMarkdown(pages, name)
	page := markdown.Page{Markdown: source, File: file}
	page.CanPrint = func(file string) bool { return canPrint(pages, file) }
	return showLongText(s, markdown.Render(page, cmp.Or(s.UI.Terminal.Width, usualWidth), s.UI.Terminal.Colour))
}

// showLongText prints text. It uses a pager if a person is watching, and the text is longer than the screen.
func showLongText(s *session.Session, text string) error {
	screen := s.UI.Terminal
	if screen.Watched && !pager.Fits(text, cmp.Or(screen.Width, usualWidth), cmp.Or(screen.Height, usualHeight)) {
		signals := make(chan os.Signal, 1)
		if s.Signals != nil { // Ctrl-C is meant for the pager, so go on waiting for that.
			defer s.Signals(signals)()
		}
		shown := pager.Show(text, unwrapStream(s.UI.RawStdout()), unwrapStream(s.UI.Stderr))
		if shown || len(signals) > 0 {
			return nil
		}
	}

	_, err := io.WriteString(s.UI.Stdout, text)
	return err
}
