package signed

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// A bundle's archive holds only its small files. A large file is cut into pieces, which travel and are stored one by
// one. In place of the file's content, the archive has the list of its pieces, each with its size and SHA-256.
// So the bundle's signature covers every piece, and two pushes share the pieces that they have in common.
// These lists come first in the archive, after FileList. So nobody unpacks the small files to find the large ones.

// TypeLarge is the tar type of a large file's entry. The entry's content is Pieces.Encode, and its Size is the length
// of that list, not of the file. The tar format reserves capital letters for such extensions.
const TypeLarge = 'P'

// Limits of a bundle's large files.
const (
	MaxSmallFile = 64 << 10 // bytes; package pack treats any larger file as a large file
	MaxLarge     = 32 << 30 // bytes of all large files together

	MinPiece = 128 << 10 // bytes; only a file's last piece is smaller
	MaxPiece = 512 << 10 // bytes

	// MaxPieces limits the pieces of all large files together. Each file may end with one piece below MinPiece.
	MaxPieces = MaxLarge/MinPiece + MaxEntries
)

// Piece identifies a part of a file by its content.
type Piece struct {
	Digest [sha256.Size]byte
	Size   uint32 // in bytes, from 1 to MaxPiece
}

// encodedPieceSize is what a piece takes in an encoded list: its digest, and its size as a big-endian u32.
const encodedPieceSize = sha256.Size + 4

// PieceOf identifies data, which has at most MaxPiece bytes.
func PieceOf(data []byte) Piece { return Piece{Digest: sha256.Sum256(data), Size: uint32(len(data))} }

// Name returns the piece's digest in lowercase hex.
func (p Piece) Name() string { return hex.EncodeToString(p.Digest[:]) }

// Pieces is a list of pieces, such as those of one file in their order.
type Pieces []Piece

// Size returns the bytes of all pieces together.
func (list Pieces) Size() (total int64) {
	for _, piece := range list {
		total += int64(piece.Size)
	}
	return total
}

// Encode returns the list in the format that DecodePieces reads.
func (list Pieces) Encode() []byte {
	encoded := make([]byte, 0, len(list)*encodedPieceSize)
	for _, piece := range list {
		encoded = append(encoded, piece.Digest[:]...)
		encoded = binary.BigEndian.AppendUint32(encoded, piece.Size)
	}
	return encoded
}

var errInvalidPieces = fmt.Errorf("%w: a list of pieces is malformed", ErrDamaged)

// DecodePieces decodes the result of Pieces.Encode. The error wraps ErrDamaged.
func DecodePieces(encoded []byte) (Pieces, error) {
	count := len(encoded) / encodedPieceSize
	if len(encoded)%encodedPieceSize != 0 || count > MaxPieces {
		return nil, errInvalidPieces
	}

	list := make(Pieces, 0, count)
	for entry := range slices.Chunk(encoded, encodedPieceSize) {
		digest, size := entry[:sha256.Size], entry[sha256.Size:]
		piece := Piece{Digest: [sha256.Size]byte(digest), Size: binary.BigEndian.Uint32(size)}
		if piece.Size == 0 || piece.Size > MaxPiece {
			return nil, errInvalidPieces
		}
		list = append(list, piece)
	}
	return list, nil
}

// LargeFile is a file whose content is not in the archive.
type LargeFile struct {
	Name   string // with forward slashes
	Mode   int64  // as in the tar header
	Pieces Pieces
}

// PiecesOf returns the pieces of all files, in order.
func PiecesOf(files []LargeFile) (pieces Pieces) {
	for _, file := range files {
		pieces = append(pieces, file.Pieces...)
	}
	return pieces
}

// Start describes the first bytes of an archive, which are enough for LargeFiles.
// With them alone, the executor can verify and copy the large files.
type Start struct {
	SHA256 string `json:"sha256"`
	Size   int64  `json:"size"`
}

// startOf returns the zero value if an archive has no large files.
func startOf(archive []byte) Start {
	rest := bytes.NewReader(archive)
	if files, _ := LargeFiles(rest); len(files) == 0 { // Whoever unpacks an invalid archive refuses it.
		return Start{}
	}
	start := archive[:len(archive)-rest.Len()]
	return Start{SHA256: fmt.Sprintf("%x", sha256.Sum256(start)), Size: int64(len(start))}
}

// ReadLargeFiles reads and verifies the h.Large.Size bytes that follow the header, and returns the large files.
func (h Header) ReadLargeFiles(r io.Reader) ([]LargeFile, error) {
	if h.Large.Size == 0 {
		return nil, nil
	}
	var start bytes.Buffer
	if err := (Header{SHA256: h.Large.SHA256, Size: h.Large.Size}).CopyArchive(&start, r); err != nil {
		return nil, err
	}
	return LargeFiles(&start)
}

// LargeFiles returns the large files of a tar.gz in the archive's order. It reads only up to the first other file.
// The error wraps ErrDamaged if the archive is invalid, or if its large files exceed MaxLarge or MaxPieces.
func LargeFiles(archive io.Reader) (files []LargeFile, err error) {
	var count int
	var size int64
	errDone := errors.New("the large files have ended")
	err = ReadArchive(archive, func(entry *tar.Header, content io.Reader) error {
		if endsLargeFiles(entry) {
			return errDone
		}
		if entry.Typeflag != TypeLarge {
			return nil
		}

		// Check the length before reading the list, because the list is held in memory.
		count += int(entry.Size / encodedPieceSize)
		if count > MaxPieces {
			return fmt.Errorf("%w: its large files have more than %d pieces", ErrDamaged, MaxPieces)
		}
		encoded, err := io.ReadAll(content)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrDamaged, err)
		}
		pieces, err := DecodePieces(encoded)
		if err != nil {
			return err
		}

		// Each piece is a file on every voter. Tiny ones would take far more of its disk than their sizes say.
		for i, piece := range pieces {
			if i < len(pieces)-1 && piece.Size < MinPiece { // only the last one may be small
				return errInvalidPieces
			}
		}

		size += pieces.Size()
		if size > MaxLarge {
			return fmt.Errorf("%w: its large files have more than %d GiB", ErrDamaged, MaxLarge>>30)
		}
		// Clone the name. It may be a substring of a very large tar header, and would keep all of that in memory.
		files = append(files, LargeFile{Name: strings.Clone(entry.Name), Mode: entry.Mode, Pieces: pieces})
		return nil
	})
	if errors.Is(err, errDone) {
		return files, nil
	}
	return files, err
}

// endsLargeFiles reports whether no large file may follow an entry.
func endsLargeFiles(entry *tar.Header) bool {
	return entry.Typeflag != TypeLarge && entry.Name != FileList
}
