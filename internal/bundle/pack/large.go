package pack

// This file cuts large files into pieces. The archive only lists them, and the upload reads them from the folder again.
// So packing needs little memory and no disk space, however large the files are.

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"syscall"

	"pace-node/internal/bundle/cut"
	"pace-node/internal/bundle/list"
	"pace-node/internal/format/signed"
)

// checkedSize is how many bytes at the start of a large file are checked, such as for private keys.
const checkedSize = 1 << 20

// powerShellFile matches the files to which a Windows machine may add a byte order mark.
var powerShellFile = regexp.MustCompile(`(?i)\.(ps1|psm1|psd1)$`)

var errChangedWhilePacking = errors.New("it has changed while it was packed; wait until it is written completely")

// place is where a piece was found.
type place struct {
	name   string // of the file, in the folder
	offset int64
}

// isLarge reports whether the archive gets the list of an entry's pieces, instead of its content.
// A PowerShell script is never a large file, because a machine stores those exactly as they were signed.
// Nor is a template, because "pacectl diff" needs its content.
func (f *checkedFolder) isLarge(entry *tar.Header) bool {
	isTemplate := f.hasList() && strings.HasSuffix(entry.Name, list.TemplateSuffix)
	if f.forRun || isTemplate || powerShellFile.MatchString(entry.Name) {
		return false
	}
	return entry.Size > signed.MaxSmallFile
}

// openRegular opens a file that was a regular one when the folder was listed. That may be hours ago, and a named pipe
// in its place would make a plain Open wait for ever.
func openRegular(root *os.Root, name string) (*os.File, error) {
	file, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		file.Close()
		return nil, errChangedWhilePacking
	}
	return file, nil
}

// cut checks the start of a large file, and returns the encoded list of its pieces. It reads the file once.
func (f *loadedFolder) cut(entry *tar.Header, file *os.File, report afterPiece) ([]byte, error) {
	start := make([]byte, min(entry.Size, checkedSize))
	if _, err := io.ReadFull(file, start); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, errChangedWhilePacking
	} else if err != nil {
		return nil, err
	}
	markProgram(entry, start)
	if err := f.inspect(entry, start); err != nil {
		return nil, err
	}

	var pieces signed.Pieces
	var offset int64
	content := io.LimitReader(io.MultiReader(bytes.NewReader(start), file), entry.Size+1) // One more shows growth.
	sum := sha256.New()
	if f.hasList() {
		content = io.TeeReader(content, sum)
	}
	err := cut.Large.Cut(content, func(piece signed.Piece) error {
		pieces = append(pieces, piece)
		f.places[piece] = place{name: entry.Name, offset: offset}
		offset += int64(piece.Size)
		return report(int64(piece.Size))
	})
	if err == nil && offset != entry.Size {
		err = errChangedWhilePacking
	}
	f.large[entry.Name] = list.Large{SHA256: fmt.Sprintf("%x", sum.Sum(nil)), Size: entry.Size}
	return pieces.Encode(), err
}

// ReadPiece reads a piece of one of the large files from the folder again, and verifies it.
// It is safe for concurrent use.
func (p *Packed) ReadPiece(piece signed.Piece) ([]byte, error) {
	at, known := p.places[piece]
	if !known {
		return nil, fmt.Errorf("the folder has no piece %s", piece.Name())
	}

	root, err := os.OpenRoot(p.folder)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s again, to upload it: %w", at.name, err)
	}
	defer root.Close()
	file, err := openRegular(root, at.name)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s again, to upload it: %w", at.name, err)
	}
	defer file.Close()

	data := make([]byte, piece.Size)
	read, err := file.ReadAt(data, at.offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("cannot read %s again, to upload it: %w", at.name, err)
	}
	if signed.PieceOf(data[:read]) != piece {
		return nil, changedError{at.name}
	}
	return data, nil
}

// changedError says that a large file has changed during the upload. api.FailureOf shows its remedy.
type changedError struct{ name string }

func (e changedError) Error() string { return e.What() }

func (e changedError) What() string {
	return e.name + " has changed since it was packed, so nothing was pushed"
}

func (changedError) Remedy() string {
	return "Push again, and leave the file alone until the upload ends. A retry sends only what is missing."
}
