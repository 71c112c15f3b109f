package run

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"pace-node/internal/format/messages"
	"pace-node/internal/util/redact"
)

// This file serves "pacectl run birch -- cat FILE >copy", which needs a command's standard output byte for byte.
// The command's ordinary log will not do, because it mixes in standard error and cuts the middle out of long output.
// So the machine writes a separate file, and the workstation reads that in pieces while the command runs.

const (
	// MaxStdout is how many bytes are kept from the start of a command's standard output. The rest is dropped.
	MaxStdout = 64 << 20
	// StdoutPieceSize limits StdoutPiece.Data. Only the piece at the end of the file is smaller.
	StdoutPieceSize = 64 << 10

	stdoutPrefix = "stdout-" // A command's file is named stdout-ID, and is in Home.Dir.
	// stdoutLifetime is how long a file stays after it was last written or read. It matters only if the workstation
	// stops early, because a file that was read to its end is deleted at once.
	stdoutLifetime = time.Hour
	// crowdedStdoutLifetime replaces stdoutLifetime while all files together are larger than MaxStdout.
	crowdedStdoutLifetime = time.Minute
)

// stdoutPath returns the file of a command. The id must pass signed.ValidCommandID, so that it is a safe file name.
func (s *Service) stdoutPath(id string) string { return filepath.Join(s.home.Dir, stdoutPrefix+id) }

// stdoutWriter writes one command's file, with the secrets masked. It never fails, because a command must run even if
// the disk is full. The file then has only the start of the output, and the workstation notices that from the size.
type stdoutWriter struct {
	*redact.Masker
	output prefixFile // gets the masked bytes
}

func (s *Service) createStdout(id string, secrets redact.Masks) *stdoutWriter {
	file, err := os.OpenFile(s.stdoutPath(id), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	w := &stdoutWriter{output: prefixFile{file: file, failed: err != nil}}
	w.Masker = redact.NewMasker(&w.output, secrets)
	return w
}

func (w *stdoutWriter) close() messages.StdoutSummary {
	w.Flush()
	_ = w.output.file.Close() // The file is nil if it could not be created. Close then only returns an error.
	return messages.StdoutSummary{Size: w.output.size, Masked: w.Masked()}
}

// prefixFile keeps the first MaxStdout bytes of a stream, or those before the first error. It never leaves a gap.
type prefixFile struct {
	file   *os.File
	size   int64 // of the whole stream
	failed bool
}

func (f *prefixFile) Write(p []byte) (int, error) {
	if room := MaxStdout - f.size; room > 0 && !f.failed {
		_, err := f.file.Write(p[:min(int64(len(p)), room)])
		f.failed = err != nil
	}
	f.size += int64(len(p))
	return len(p), nil
}

// readStdout returns the piece at an offset. Its Data is empty if the file ends there, or cannot be read.
func (s *Service) readStdout(id string, offset int64) messages.StdoutPiece {
	file, err := os.Open(s.stdoutPath(id))
	if err != nil {
		return messages.StdoutPiece{}
	}
	defer file.Close()

	// RemoveUnusedStdout goes by the modification time. Renew it, so that a file stays while it is being read.
	_ = os.Chtimes(file.Name(), time.Now(), time.Now())

	data := make([]byte, StdoutPieceSize)
	size, _ := file.ReadAt(data, offset)
	return messages.StdoutPiece{Offset: offset, Data: data[:size]}
}

// hasFullPiece reports whether readStdout would return StdoutPieceSize bytes.
func (s *Service) hasFullPiece(id string, offset int64) bool {
	info, err := os.Stat(s.stdoutPath(id))
	return err == nil && info.Size()-StdoutPieceSize >= offset
}

// RemoveUnusedStdout deletes the files of ended commands that no workstation has read for a while.
// It is called for each new command, and for each periodic health check.
func (s *Service) RemoveUnusedStdout() {
	var files []fs.FileInfo
	var size int64
	names, _ := fs.Glob(os.DirFS(s.home.Dir), stdoutPrefix+"*")
	for _, name := range names {
		if info, err := os.Stat(filepath.Join(s.home.Dir, name)); err == nil {
			files = append(files, info)
			size += info.Size()
		}
	}

	lifetime := stdoutLifetime
	if size > MaxStdout {
		lifetime = crowdedStdoutLifetime
	}
	for _, file := range files {
		id := strings.TrimPrefix(file.Name(), stdoutPrefix)
		if time.Since(file.ModTime()) > lifetime && !s.mayPrint(id) {
			_ = os.Remove(s.stdoutPath(id)) // The next call tries again.
		}
	}
}
