package trust

import (
	"errors"
	"fmt"
	"path/filepath"

	"pace-node/internal/system/durable"
	"pace-node/internal/util/display"
)

// Under systemd, the node is a service without privileges. A second service, the root unit, runs scripts for it.
//
// The node tells the executor which fleet and machine this is.
// A hacked node on birch could claim to be alder, and so use what was signed for alder.
// So the executor records the first claim in a file, which only the administrator can change.
//
// Without a root unit, this code runs inside the node.
// It then keeps no record, because the node could rewrite the file.

// identityFile, in Home.Dir, holds an Identity.
const identityFile = "identity.json"

// identityFormat is the format of identityFile.
const identityFormat durable.Format = 1

// Identity says which machine of which fleet this is. In the executor's record, an empty field is not known yet.
type Identity struct {
	Fleet   string `json:"fleet"`
	Machine string `json:"machine"`
}

// ErrIdentity means that the service names another fleet or machine than the executor has recorded.
var ErrIdentity = errors.New("this machine's fleet or id has changed")

// keepsIdentity reports whether there is a root unit to keep the record. Only a Home with a root unit has a Socket.
func (h Home) keepsIdentity() bool { return h.Socket != "" }

func (h Home) identityPath() string { return filepath.Join(h.Dir, identityFile) }

// readIdentity returns the executor's record. If there is no file yet, it returns an empty Identity and no error.
func (h Home) readIdentity() (recorded Identity, err error) {
	if err := durable.ReadJSON(h.identityPath(), identityFormat, &recorded); err != nil {
		return Identity{}, durable.CannotRead(h.identityPath(), err, "to record it again, delete it")
	}
	return recorded, nil
}

// ExpectFleet records the fleet that the administrator has told this machine to join.
func (h Home) ExpectFleet(fleet string) error {
	if !h.keepsIdentity() {
		return nil
	}
	if recorded, err := h.readIdentity(); err == nil && recorded.Fleet == fleet {
		return nil
	}
	return h.WriteJSON(identityFile, Identity{Fleet: fleet})
}

// ForgetIdentity deletes the executor's record, after the administrator has changed this machine's fleet or id.
// If the caller may not delete the record, it does nothing. The error of the next signed request then says what to do.
func (h Home) ForgetIdentity() error {
	if !h.keepsIdentity() {
		return nil
	}
	return removeIfAllowed(h.identityPath())
}

// CheckIdentity returns an error unless the service's claim agrees with the executor's record.
// If the record lacks the fleet or the machine, it saves the claim.
// So call it only after verifying that a trusted key has signed the request for the claimed fleet.
func (v *Verifier) CheckIdentity(claimed Identity) error {
	if !v.keepsIdentity() {
		return nil
	}
	v.identifying.Lock()
	defer v.identifying.Unlock()

	recorded, err := v.readIdentity()
	if err != nil || recorded == claimed {
		return err
	}

	otherFleet := recorded.Fleet != "" && recorded.Fleet != claimed.Fleet
	otherMachine := recorded.Machine != "" && recorded.Machine != claimed.Machine
	if otherFleet || otherMachine {
		return v.identityChanged()
	}
	return v.WriteJSON(identityFile, claimed)
}

// CheckRecordedFleet returns ErrIdentity if the executor's record names another fleet. It records nothing.
func (h Home) CheckRecordedFleet(fleet string) error {
	if recorded, _ := h.readIdentity(); h.keepsIdentity() && recorded.Fleet != "" && recorded.Fleet != fleet {
		return h.identityChanged()
	}
	return nil
}

func (h Home) identityChanged() error {
	return fmt.Errorf("%w; if you expect that, as after a merge, run on it: sudo rm %s",
		ErrIdentity, display.Argument(h.identityPath()))
}
