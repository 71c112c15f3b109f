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

// AppendSignerList keeps the first versions of the signer list, and appends the next one.
type AppendSignerList struct {
	Signed  string `json:"signed"`            // the next version
	Keep    int    `json:"keep"`              // how many of the stored versions stay
	Replace bool   `json:"replace,omitempty"` // allows Keep to drop versions
	Detail  string `json:"detail,omitempty"`  // for the audit log
}

func (c AppendSignerList) shortened() Payload {
	c.Detail = fit(c.Detail, maxDetail)
	return c
}

func (c AppendSignerList) apply(tx *transaction) *refusal {
	if c.Keep < 0 {
		return refuse(hintBug, "the number of signer lists to keep is negative")
	}
	stored := len(tx.data.Signers)
	dropsVersions := c.Keep < stored
	if c.Keep > stored || (dropsVersions && !c.Replace) {
		return refuse("Run the command again.", "somebody else has just changed the signers")
	}
	tx.data.Signers = slices.Concat(tx.data.Signers[:c.Keep], []string{c.Signed})

	if !SignersFit(tx.data.Signers) {
		return refuse("Change the keys on each machine, with sudo pacectl trust. Or move the machines to a new fleet.",
			"the signer list has been changed too often")
	}

	tx.establish()
	tx.audit(ActionSigners, "", c.Detail)
	return nil
}
