package disk

import (
	"strings"

	"golang.org/x/sys/windows"

	"pace-node/internal/files/ledger"
)

// Private returns the access of a file that only this account, SYSTEM and Administrators may use.
func Private() ledger.Access {
	access := ownerOf(nil)
	access.Mode = 0o600
	if !windows.GetCurrentProcessToken().IsElevated() {
		access.Mode = 0o640
		access.ACL = "O:" + ownSID() + "D:P(A;;FA;;;SY)(A;;FA;;;BA)(A;;FA;;;" + ownSID() + ")"
	}
	return access
}

// ReadableBy returns the access of a private file that a group may read too. group is a name, a SID or "".
// It may also name an account, such as NT SERVICE\shop.
func ReadableBy(group string) (access ledger.Access, exists bool) {
	access = Private()
	if group == "" {
		return access, true
	}
	sid, _, _, err := windows.LookupSID("", group)
	if strings.HasPrefix(group, "S-1-") {
		sid, err = windows.StringToSid(group)
	}
	if err != nil {
		return ledger.Access{}, false
	}

	if access.ACL == "" {
		access.ACL = privateACL
	}
	descriptor, err := windows.SecurityDescriptorFromString(access.ACL + "(A;;FR;;;" + sid.String() + ")")
	if err != nil {
		return ledger.Access{}, false
	}
	access.Mode = summarize(descriptor)
	access.ACL = ""
	if access.Mode != 0o600 { // as in accessOf
		access.ACL = descriptor.String()
	}
	return access, true
}

// sameACL ignores how an account is spelled, and the flag AI, which Windows may add to a list that inherits nothing.
func sameACL(got, want string) bool {
	canonical := func(sddl string) string {
		if descriptor, err := windows.SecurityDescriptorFromString(sddl); sddl != "" && err == nil {
			sddl = descriptor.String()
		}
		return strings.Replace(sddl, "D:PAI(", "D:P(", 1)
	}
	return canonical(got) == canonical(want)
}

// LocksOut is false, because Windows lets an account open a file whatever the folders above it allow.
func (Tree) LocksOut(string, ledger.Access) bool { return false }

// othersMayChange reports whether another account can replace the folder or its entries.
// With orAdd, it is enough that such an account can add an entry.
func (f *folder) othersMayChange(orAdd bool) (bool, error) {
	owner, list, err := f.permissions()
	if err != nil {
		return false, err
	}
	return list.letsOthersChange(owner.String(), ownSID(), orAdd), nil
}
