package signed

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"slices"
)

// MachineTree is a hash tree of machine ids. It lets one signature name thousands of machines, while each machine gets
// only a few hundred bytes: the signed root, and a proof that its own id is in the tree.
//
// Say "pacectl run" is for alder, birch, cedar and dogwood. birch's proof has two hashes: alder's hash, and the hash of
// the pair cedar and dogwood. birch combines its own hash with the first, and the result with the second.
// That must give the root.
// Nobody can make such a proof for a fifth machine.
type MachineTree struct {
	position map[string]int // of each id, in levels[0]
	levels   [][]treeHash   // from the ids' hashes up to the root
}

type treeHash = [sha256.Size]byte

// The first byte of what is hashed. With different prefixes, an id never has the same hash as a pair. Without them, the
// 64 bytes of a pair of hashes would count as an id that is in the tree.
const (
	idPrefix   = 0
	pairPrefix = 1
)

func hashID(id string) treeHash { return sha256.Sum256(append([]byte{idPrefix}, id...)) }

// hashPair puts the lower hash first, so that a proof need not say on which side each hash is.
func hashPair(x, y treeHash) treeHash {
	if bytes.Compare(x[:], y[:]) > 0 {
		x, y = y, x
	}
	return sha256.Sum256(slices.Concat([]byte{pairPrefix}, x[:], y[:]))
}

// NewMachineTree returns the tree of one or more ids.
func NewMachineTree(ids ...string) MachineTree {
	tree := MachineTree{position: make(map[string]int, len(ids))}
	level := make([]treeHash, len(ids))
	for i, id := range ids {
		tree.position[id] = i
		level[i] = hashID(id)
	}
	tree.levels = append(tree.levels, level)

	for len(level) > 1 {
		var above []treeHash
		for pair := range slices.Chunk(level, 2) {
			if len(pair) == 2 {
				above = append(above, hashPair(pair[0], pair[1]))
			} else {
				above = append(above, pair[0]) // A hash without a partner moves up as it is.
			}
		}
		level = above
		tree.levels = append(tree.levels, level)
	}
	return tree
}

// Root returns the value to sign: 64 hex digits.
func (t MachineTree) Root() string {
	root := t.levels[len(t.levels)-1][0]
	return hex.EncodeToString(root[:])
}

// MachineProof shows that an id is in a MachineTree. It is a sequence of SHA-256 hashes, from the id's partner upwards.
// The only id of a tree has an empty proof.
type MachineProof []byte

// Proof returns the proof for an id, or nil if the tree lacks that id.
func (t MachineTree) Proof(id string) (proof MachineProof) {
	position, found := t.position[id]
	if !found {
		return nil
	}

	for _, level := range t.levels {
		partner := position ^ 1 // The pairs are 0 and 1, 2 and 3, and so on.
		if partner < len(level) {
			proof = append(proof, level[partner][:]...)
		}
		position /= 2
	}
	return proof
}

// Shows verifies the proof. It reports whether p proves that id is in the tree with this root.
func (p MachineProof) Shows(root, id string) bool {
	if len(p)%sha256.Size != 0 {
		return false
	}

	hash := hashID(id)
	for partner := range slices.Chunk(p, sha256.Size) {
		hash = hashPair(hash, treeHash(partner))
	}
	return hex.EncodeToString(hash[:]) == root
}
