package statedir

// This file has the format of a backup. It is a tar.gz, which is written and read as a stream:
//
//	format           names the version of this layout
//	pieces/DIGEST    any number of them; only one is in memory at a time
//	state            the fleet's snapshot
//	backup.json      the other fields of Backup
//
// backup.json comes last, because only then does the voter know which pieces it lacks.
// In a file, the stream is encrypted; see backup_file.go. Between a workstation and a voter, ssh protects it.

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"

	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/format/wire"
	"pace-node/internal/system/durable"
)

const (
	backupMagic  = "pace-node-backup"
	backupFormat = 1

	formatEntry = "format"
	piecePrefix = "pieces/"
	stateEntry  = "state"
	jsonEntry   = "backup.json"

	maxBackupJSON = 32 << 20 // bytes; twice what the most secrets of the largest size take
)

// Backup is all of a backup but its pieces: the fleet's state and secrets, and the Record of one voter.
// A backup has no private key: a restored voter gets a new one.
type Backup struct {
	Record  Record `json:"record"`
	State   []byte `json:"-"`       // the fleet's snapshot
	Epoch   uint64 `json:"epoch"`   // how often the fleet had been recovered or restored when State was taken
	At      int64  `json:"at"`      // Unix seconds
	Version string `json:"version"` // of the program that wrote it

	// Secrets has the signed file of each secret, by its digest.
	Secrets map[string][]byte `json:"secrets,omitempty"`
	// Bundles has the digest of each bundle of which the backup has all pieces.
	Bundles []string `json:"bundles,omitempty"`
	// Gaps tells the operator what the backup lacks, and what to do about each such thing after a restore.
	Gaps []string `json:"gaps,omitempty"`
	// Incomplete means that the voter lacked a file that belongs in the backup. Gaps names it.
	Incomplete bool `json:"incomplete,omitempty"`

	// These are the voter's settings of the same names. They say where machines look for it.
	Advertise    string `json:"advertise,omitempty"`
	Listen       string `json:"listen,omitempty"` // "" if it is the default
	ListenPublic string `json:"listen_public,omitempty"`
}

// AddSecret reads a secret's signed file from the state directory dir.
// The error wraps fs.ErrNotExist if the file is missing or damaged.
func (b *Backup) AddSecret(dir, digest string) error {
	if !terms.ValidDigest(digest) {
		return fmt.Errorf("%w: it cannot hold the secret %.100q", ErrBackup, digest)
	}

	path := filepath.Join(dir, SecretsDir, digest)
	data, err := readFile(path, maxBackupJSON)
	if err != nil && !durable.IsUnreadable(err) {
		return err
	}
	if err != nil || fmt.Sprintf("%x", sha256.Sum256(data)) != digest {
		return fmt.Errorf("%s is damaged: %w", path, fs.ErrNotExist)
	}

	if b.Secrets == nil {
		b.Secrets = map[string][]byte{}
	}
	b.Secrets[digest] = data
	return nil
}

func (b *Backup) validate() error {
	for digest := range b.Secrets {
		if !terms.ValidDigest(digest) { // It becomes a file's name.
			return fmt.Errorf("it holds the unexpected secret %.100q", digest)
		}
	}
	return b.Record.validate()
}

// BackupWriter writes a backup, without encryption. After a failed write, all of its methods return that error.
type BackupWriter struct {
	zipper  *gzip.Writer
	archive *tar.Writer
	err     error
}

// NewBackupWriter begins a backup.
func NewBackupWriter(out io.Writer) *BackupWriter {
	zipper, _ := gzip.NewWriterLevel(out, gzip.BestSpeed) // It fails only for an invalid level.
	w := &BackupWriter{zipper: zipper, archive: tar.NewWriter(zipper)}
	w.add(formatEntry, Seal(backupMagic, backupFormat, []byte("{}")))
	return w
}

func (w *BackupWriter) add(name string, data []byte) {
	if w.err == nil {
		w.err = w.archive.WriteHeader(&tar.Header{Name: name, Size: int64(len(data)), Mode: int64(fileMode)})
	}
	if w.err == nil {
		_, w.err = w.archive.Write(data)
	}
}

// AddPiece writes a piece. The caller has verified that data is its content.
func (w *BackupWriter) AddPiece(piece signed.Piece, data []byte) error {
	w.add(piecePrefix+piece.Name(), data)
	return w.err
}

// Finish writes the rest of the backup. Without that, the stream is no backup.
func (w *BackupWriter) Finish(backup *Backup) error {
	encoded, err := json.Marshal(backup)
	if err != nil {
		return err
	}
	w.add(stateEntry, backup.State)
	w.add(jsonEntry, encoded)
	return cmp.Or(w.err, w.archive.Close(), w.zipper.Close())
}

// ReadBackup reads what a BackupWriter has written, and passes the content of each piece to addPiece.
// The checksum is at the stream's end, so the pieces count only if ReadBackup succeeds.
// The error is that of addPiece, or wraps ErrBackup.
func ReadBackup(in io.Reader, addPiece func(data []byte) error) (*Backup, error) {
	var addErr error
	backup, err := decodeBackup(in, func(data []byte) error {
		addErr = addPiece(data)
		return addErr
	})
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("it ends early")
	}
	if err != nil {
		return nil, cmp.Or(addErr, fmt.Errorf("%w: %w", ErrBackup, err))
	}
	return backup, nil
}

func decodeBackup(in io.Reader, addPiece func(data []byte) error) (*Backup, error) {
	unzipper, err := gzip.NewReader(in)
	if err != nil {
		return nil, err
	}
	archive := tar.NewReader(unzipper)

	_, data, err := nextEntry(archive)
	if err != nil {
		return nil, err
	}
	if err := unsealJSON(backupMagic, backupFormat, data, &struct{}{}); err != nil {
		return nil, err
	}

	var backup Backup
	for name := ""; name != jsonEntry; {
		name, data, err = nextEntry(archive)
		switch {
		case err != nil:
		case name == stateEntry:
			backup.State = data
		case name == jsonEntry:
			err = json.Unmarshal(data, &backup)
		case strings.HasPrefix(name, piecePrefix):
			err = addPiece(data)
		default:
			err = fmt.Errorf("it holds the unexpected file %.100q", name)
		}
		if err != nil {
			return nil, err
		}
	}

	// Read to the end, because only then does gzip verify its checksum. A tar ends with two empty blocks.
	const endOfTar = 3 * 512 // including the last entry's padding
	rest, err := io.Copy(io.Discard, io.LimitReader(unzipper, endOfTar))
	if err != nil {
		return nil, err
	}
	if rest == endOfTar {
		return nil, errors.New("it goes on after its end")
	}
	return &backup, backup.validate()
}

func nextEntry(archive *tar.Reader) (name string, data []byte, err error) {
	entry, err := archive.Next()
	if err != nil {
		return "", nil, err
	}

	limit := int64(signed.MaxPiece)
	switch entry.Name {
	case stateEntry:
		limit = wire.MaxState
	case jsonEntry:
		limit = maxBackupJSON
	}
	if entry.Size <= 0 || entry.Size > limit {
		return "", nil, fmt.Errorf("its file %.100q has an invalid size", entry.Name)
	}

	data = make([]byte, entry.Size)
	_, err = io.ReadFull(archive, data)
	return entry.Name, data, err
}
