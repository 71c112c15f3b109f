package pack

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"runtime"
	"strings"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/paceyaml"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/async"
)

// loadedFolder is a folder whose files were read into an archive. It keeps what the last steps need of their content.
type loadedFolder struct {
	*checkedFolder
	review
	archive archiveWriter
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
		checkedFolder: checked, startable: map[string]bool{}, isVault: map[string]bool{},
		places: map[signed.Piece]place{}, typos: checked.written.Typos(),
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

	for rest := f.entries; len(rest) > 0; {
		batch := f.nextBatch(rest)
		rest = rest[len(batch):]

		prepared := make([]readEntry, len(batch))
		async.Parallel(batch, runtime.GOMAXPROCS(0), func(i int, entry *tar.Header) {
			if !f.isLarge(entry) {
				prepared[i] = f.readSmall(entry)
			}
		})
		for i, entry := range batch {
			zipped, err := f.complete(entry, prepared[i], report)
			f.archive.add(zipped)
			switch {
			case ctx.Err() != nil:
				return nil, cannotPack(f.folder, ctx.Err())
			case errors.Is(err, errArchiveFull) || f.archive.smallSize > signed.MaxArchive:
				return nil, f.packsTooLarge()
			case err != nil:
				f.refuse(entry.Name, err)
			}
		}
	}
	return f, nil
}

// nextBatch returns the first entries that fit into a few megabytes of memory, and at least one.
// A large file can take minutes, so it ends its batch.
func (f *loadedFolder) nextBatch(entries []*tar.Header) []*tar.Header {
	const maxBytes = 4 << 20

	var size int64
	for i, entry := range entries {
		if f.isLarge(entry) {
			return entries[:i+1]
		}
		if size += entry.Size; size > maxBytes {
			return entries[:max(i, 1)]
		}
	}
	return entries
}

// readEntry is an entry that is no large file. It is read and compressed, but not yet inspected.
type readEntry struct {
	content []byte
	zipped  zippedEntry
	err     error
}

// readSmall changes nothing but entry, so it can run for several entries at once.
func (f *loadedFolder) readSmall(entry *tar.Header) (read readEntry) {
	if entry.Typeflag == tar.TypeReg {
		read.content, read.err = f.readUnchanged(entry, func(file *os.File) ([]byte, error) {
			return readExactly(file, entry.Size)
		})
		markProgram(entry, read.content)
	}
	if read.err == nil {
		read.zipped, read.err = zipEntry(*entry, read.content)
	}
	return read
}

// complete returns what the archive holds for an entry: its content, or the list of its pieces.
// read is empty for a large file. See inspect for the errors.
func (f *loadedFolder) complete(entry *tar.Header, read readEntry, report afterPiece) (zippedEntry, error) {
	if f.isLarge(entry) {
		pieces, err := f.readUnchanged(entry, func(file *os.File) ([]byte, error) { return f.cut(entry, file, report) })
		if err != nil {
			return zippedEntry{}, err
		}
		header := *entry
		header.Typeflag = signed.TypeLarge
		return zipEntry(header, pieces)
	}
	if read.err != nil || entry.Typeflag != tar.TypeReg {
		return read.zipped, read.err
	}

	if entry.Name != OptionsFile {
		f.dropMentionedTypos(read.content)
	}
	if f.hasList() && strings.HasSuffix(entry.Name, list.TemplateSuffix) {
		f.templates[entry.Name] = read.content
	} else if f.hasList() && ourAction().Match(read.content) {
		f.untreated[entry.Name] = true
	}
	if err := f.inspect(entry, read.content); err != nil {
		return zippedEntry{}, err
	}
	return read.zipped, nil
}

// readUnchanged opens a regular file for read, and fails if the file changes meanwhile.
func (f *loadedFolder) readUnchanged(entry *tar.Header, read func(*os.File) ([]byte, error)) ([]byte, error) {
	file, err := openRegular(f.root, entry.Name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	before, err := lastChange(file)
	if err != nil {
		return nil, err
	}

	content, err := read(file)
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

func readExactly(file *os.File, size int64) ([]byte, error) {
	content := make([]byte, size+1) // One more shows growth.
	read, err := file.ReadAt(content, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if int64(read) != size {
		return nil, errChangedWhilePacking
	}
	return content[:read], nil
}

// markProgram makes a program executable. Windows has no mode that could say so, and all systems must pack the same.
func markProgram(entry *tar.Header, start []byte) {
	if isProgram(start) {
		entry.Mode = 0o755
	}
}

// inspect checks a file's content, or the start of it. It fails if the file must not be in a bundle, such as a private
// key, or would not work on the machines, such as a script with Windows line endings.
func (f *loadedFolder) inspect(entry *tar.Header, content []byte) error {
	if f.hasList() && entry.Name != OptionsFile {
		f.recordVariables(content)
	}

	// Run both checks even if the first fails, because each records what it finds.
	contentErr := f.checkContent(entry.Name, content)
	reviewErr := f.reviewFile(entry.Name, content)
	return cmp.Or(contentErr, f.checkUnlocked(entry.Name, content), reviewErr)
}
