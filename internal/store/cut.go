package store

import (
	"bytes"
	"io"

	"pace-node/internal/bundle/cut"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
)

// minList is the fewest entries of a list, apart from the last list of a level. The average is twice that.
// Any other value would move the cuts, and the next push would send all lists again.
const minList = 32

// Tree is a bundle's file, or the archive of a run's folder, in pieces.
type Tree struct {
	Bundle fleet.Bundle            // without Serial
	Pieces map[signed.Piece][]byte // the content of the lists and of the file
	Large  []signed.LargeFile      // their content is not in Pieces
}

// Cut cuts a file into pieces, and lists them in further pieces, until one piece is left: the root.
// A file of one piece is its own root. A file of 60 MB has about 2,500 pieces, 40 lists and the root list.
// So one changed line costs a few short lists, and not the digests of all pieces.
func Cut(file []byte) Tree {
	tree := Tree{Bundle: fleet.Bundle{Size: int64(len(file))}, Pieces: map[signed.Piece][]byte{}}

	var level signed.Pieces
	rest := file
	_ = cut.Small.Cut(bytes.NewReader(file), func(piece signed.Piece) error { // Reading from memory cannot fail.
		level = append(level, piece)
		tree.Pieces[piece] = rest[:piece.Size]
		rest = rest[piece.Size:]
		return nil
	})

	for len(level) > 1 {
		var lists, entries signed.Pieces
		for i, piece := range level {
			entries = append(entries, piece)
			endsList := len(entries) >= minList && piece.Digest[0]%minList == 0
			if endsList || i == len(level)-1 {
				encoded := entries.Encode()
				list := signed.PieceOf(encoded)
				tree.Pieces[list] = encoded
				lists = append(lists, list)
				entries = nil
			}
		}
		level = lists
		tree.Bundle.ListSize = int64(level[0].Size)
	}
	if len(level) == 1 {
		tree.Bundle.Digest = level[0].Name()
	}

	// Ignore an error: a run's folder has no header, and the leader explains an invalid bundle.
	tree.Large, _ = largeFilesIn(bytes.NewReader(file))
	tree.Bundle.LargeSize = signed.PiecesOf(tree.Large).Size()
	return tree
}

// largeFilesIn reads the start of a bundle's file.
func largeFilesIn(file io.Reader) ([]signed.LargeFile, error) {
	if _, err := signed.ReadHeader(file); err != nil {
		return nil, err
	}
	return signed.LargeFiles(file)
}
