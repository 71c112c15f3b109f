package pack

import (
	"archive/tar"
	"cmp"
	"errors"
	"io"
	"os"
	"strings"

	"pace-node/internal/bundle/list"
)

// read returns what the archive holds for an entry: its content, or the list of its pieces. See inspect for its errors.
func (p *packer) read(entry *tar.Header) ([]byte, error) {
	if entry.Typeflag != tar.TypeReg {
		return nil, nil
	}
	file, err := openRegular(p.root, entry.Name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	before, err := lastChange(file)
	if err != nil {
		return nil, err
	}

	read := p.readSmall
	if p.isLarge(entry) {
		read = p.cut
	}
	content, err := read(entry, file)
	if err != nil {
		return nil, err
	}

	// After an edit, content could have the old start and the new end, which the file has never had together.
	after, err := lastChange(file)
	if err == nil && after != before {
		err = errChangedWhilePacking
	}
	return content, err
}

func (p *packer) readSmall(entry *tar.Header, file *os.File) ([]byte, error) {
	content := make([]byte, entry.Size+1) // One more shows growth.
	size, err := file.ReadAt(content, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if int64(size) != entry.Size {
		return nil, errChangedWhilePacking
	}
	content = content[:size]
	if entry.Name != OptionsFile {
		p.dropMentionedTypos(content)
	}
	if p.hasList && strings.HasSuffix(entry.Name, list.TemplateSuffix) {
		p.templates[entry.Name] = content
	} else if p.hasList && ourAction().Match(content) {
		p.untreated[entry.Name] = true
	}
	return content, p.inspect(entry, content)
}

// inspect checks a file's content, or the start of it, and updates the entry's mode. It fails if the file must not be
// in a bundle, such as a private key, or would not work on the machines, such as a script with Windows line endings.
func (p *packer) inspect(entry *tar.Header, content []byte) error {
	// Make every program executable. Windows has no mode that could say so, and all systems must pack the same bytes.
	if isProgram(content) {
		entry.Mode = 0o755
	}

	// Run both checks even if the first fails, because each records what it finds.
	contentErr := p.checkContent(entry.Name, content)
	reviewErr := p.reviewFile(entry.Name, content)
	return cmp.Or(contentErr, reviewErr)
}
