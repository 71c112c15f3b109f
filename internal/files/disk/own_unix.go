//go:build unix

package disk

import (
	"math"
	"os"

	"pace-node/internal/files/ledger"
)

// Private returns the access of a file that only this account may use.
func Private() ledger.Access { return ledger.Access{UID: os.Geteuid(), GID: os.Getegid(), Mode: 0o600} }

// ReadableBy returns the access of this account's file that a group may read. group is a name or a number.
// Without a group, root's file gets root's group. An ordinary user's file is then private, because all users may share
// her group, as they do on macOS.
func ReadableBy(group string) (access ledger.Access, exists bool) {
	if group == "" && os.Geteuid() != 0 {
		return Private(), true
	}
	id, err := groups.idOf(group)
	if group == "" {
		id = 0
	}
	return ledger.Access{UID: os.Geteuid(), GID: id, Mode: 0o640}, err == nil && int64(id) < math.MaxUint32
}

func sameACL(got, want string) bool { return got == want }

// LocksOut reports whether the folder at path is closed to the group of access.
// It is false if an ACL or another of a member's groups may let that member in.
func (t Tree) LocksOut(path string, access ledger.Access) bool {
	info, err := os.Stat(t.Locate(path))
	if err != nil || info.Mode()&0o001 != 0 {
		return false
	}
	if info.Mode()&0o010 == 0 {
		return true
	}

	handle, err := os.Open(t.Locate(path))
	if err != nil {
		return false
	}
	defer handle.Close()
	return ownerOf(info).GID == 0 && access.GID != 0 && attribute(handle, aclAttribute) == ""
}

// othersMayChange reports whether another account can replace the folder or its entries.
// With orAdd, it is enough that such an account can add an entry.
func (f *folder) othersMayChange(orAdd bool) (bool, error) {
	return f.foreign || (f.open && (orAdd || !f.sticky)), nil
}
