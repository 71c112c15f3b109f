package signed

import (
	"fmt"
	"testing"
)

func TestMachineTreeProvesExactlyItsIDs(t *testing.T) {
	var ids []string
	for size := 1; size <= 33; size++ {
		ids = append(ids, fmt.Sprint("m", size))
		tree := NewMachineTree(ids...)

		for _, id := range ids {
			proof := tree.Proof(id)
			if !proof.Shows(tree.Root(), id) {
				t.Fatalf("a tree of %d has no proof for %s", size, id)
			}
			for cut := range len(proof) + 1 {
				if proof[cut:].Shows(tree.Root(), "stranger") {
					t.Fatalf("in a tree of %d, the proof for %s also fits a stranger", size, id)
				}
			}
		}
	}
}

// A machine can choose its id, so it must not get into a tree by naming itself after two hashes.
func TestPairOfHashesIsNoID(t *testing.T) {
	root := NewMachineTree("alder", "birch").Root()
	alder, birch := hashID("alder"), hashID("birch")
	for _, id := range []string{string(alder[:]) + string(birch[:]), string(birch[:]) + string(alder[:])} {
		if MachineProof(nil).Shows(root, id) {
			t.Errorf("the id %x is in the tree", id)
		}
	}
}
