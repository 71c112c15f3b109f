package pack

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"strings"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/paceyaml"
	"pace-node/internal/format/signed"
)

// loadedFolder is a folder whose files were read into an archive. It keeps what the last steps need of their content.
type loadedFolder struct {
	*checkedFolder
	review
	archive *archiveWriter
	places  map[signed.Piece]place // for Packed.ReadPiece

	// For the list of files.
	typos     []paceyaml.Typo       // possible typos in pace.yaml: names that no file mentions
	templates map[string][]byte     // the content of each template, by name
	untreated map[string]bool       // the files that look like templates, but are none
	large     map[string]list.Large // by name
	variables map[string]bool       // the PACE_VALUE_ variables that the files name, in lowercase
}

// afterPiece is called with the size of each piece of a large file. An error ends the reading.
type afterPiece func(size int64) error

// load reads and inspects each file once. progress may be nil; see Operator.Progress.
func load(ctx context.Context, checked *checkedFolder, progress func(left int64)) (*loadedFolder, error) {
	f := &loadedFolder{
		checkedFolder: checked, review: review{startable: map[string]bool{}},
		archive: newArchiveWriter(checked.smallSize()), places: map[signed.Piece]place{},
		typos:     checked.written.Typos(),
		templates: map[string][]byte{}, untreated: map[string]bool{}, large: map[string]list.Large{},
		variables: map[string]bool{},
	}
	left := f.largeSize()
	report := func(size int64) error {
		left -= size
		if progress != nil {
			progress(left)
		}
		return ctx.Err()
	}

	for _, entry := range f.entries {
		content, err := f.read(entry, report)
		if ctx.Err() != nil {
			return nil, cannotPack(f.folder, ctx.Err())
		}
		if err != nil {
			f.refuse(entry.Name, err)
			continue
		}

		header := *entry
		if f.isLarge(entry) {
			header.Typeflag = signed.TypeLarge
		}
		if err := f.archive.add(header, content); err != nil {
			return nil, cannotPack(f.folder, err)
		}
		if f.archive.small.Len() > signed.MaxArchive {
			return nil, f.packsTooLarge()
		}
	}
	return f, nil
}

// read returns what the archive holds for an entry: its content, or the list of its pieces. See inspect for its errors.
func (f *loadedFolder) read(entry *tar.Header, report afterPiece) ([]byte, error) {
	if entry.Typeflag != tar.TypeReg {
		return nil, nil
	}
	file, err := openRegular(f.root, entry.Name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	before, err := lastChange(file)
	if err != nil {
		return nil, err
	}

	var content []byte
	if f.isLarge(entry) {
		content, err = f.cut(entry, file, report)
	} else {
		content, err = f.readSmall(entry, file)
	}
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

func (f *loadedFolder) readSmall(entry *tar.Header, file *os.File) ([]byte, error) {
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
		f.dropMentionedTypos(content)
	}
	if f.hasList() && strings.HasSuffix(entry.Name, list.TemplateSuffix) {
		f.templates[entry.Name] = content
	} else if f.hasList() && ourAction().Match(content) {
		f.untreated[entry.Name] = true
	}
	return content, f.inspect(entry, content)
}

// inspect checks a file's content, or the start of it, and updates the entry's mode. It fails if the file must not be
// in a bundle, such as a private key, or would not work on the machines, such as a script with Windows line endings.
func (f *loadedFolder) inspect(entry *tar.Header, content []byte) error {
	// Make every program executable. Windows has no mode that could say so, and all systems must pack the same bytes.
	if isProgram(content) {
		entry.Mode = 0o755
	}

	if f.hasList() && entry.Name != OptionsFile {
		f.recordVariables(content)
	}

	// Run both checks even if the first fails, because each records what it finds.
	contentErr := f.checkContent(entry.Name, content)
	reviewErr := f.reviewFile(entry.Name, content)
	return cmp.Or(contentErr, f.checkUnlocked(entry.Name, content), reviewErr)
}
