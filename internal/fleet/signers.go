package fleet

import "slices"

// The signer list names the keys that may sign for the fleet. The fleet's state only stores it. Workstations and
// machines verify it, with package signed.

const (
	maxSignerLists = 1000
	maxSignerBytes = 2 << 20 // of all versions
)

// Signers returns every signed version of the signer list, oldest first. Read only.
func (v *View) Signers() []string { return v.data.Signers }

// AppendSignerList keeps the first keep versions of the signer list, and appends signed as the next one.
// The command is refused if that would drop a version, unless replace is set. detail is for the audit log.
func AppendSignerList(signed string, keep int, replace bool, detail, by string, at int64) Command {
	return Command{
		Kind: KindSigners, Value: signed, After: uint64(keep), Replace: replace,
		Why: fit(detail, maxDetail), By: by, At: at,
	}
}

// SignersFit reports whether a fleet's state has room for these versions of a signer list.
func SignersFit(versions []string) bool {
	return len(versions) <= maxSignerLists && sizeOfSigners(versions) <= maxSignerBytes
}

func sizeOfSigners(versions []string) (size int) {
	for _, signed := range versions {
		size += len(encodeJSON(signed))
	}
	return size
}

func applySigners(ch *change, c *Command) *refusal {
	stored := uint64(len(ch.data.Signers))
	keep := c.After // how many of the stored versions stay
	dropsVersions := keep < stored
	if keep > stored || (dropsVersions && !c.Replace) {
		return refuse("Run the command again.", "somebody else has just changed the signers")
	}
	ch.data.Signers = slices.Concat(ch.data.Signers[:keep], []string{c.Value})

	if !SignersFit(ch.data.Signers) {
		return refuse("Change the keys on each machine, with pacectl trust. Or move the machines to a new fleet.",
			"the signer list has been changed too often")
	}

	ch.establish()
	ch.audit("signers", "", c.Why)
	return nil
}
