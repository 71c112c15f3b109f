package disk

// This file has the rules for Windows' access lists. It builds everywhere, so that it can be tested everywhere.
//
// Windows lets every user change what is in a new folder of C:\, and add files to a new folder of C:\ProgramData.
// A script may run those files as SYSTEM. So outside users' profiles, a folder is guarded: only administrators may
// write what we create there, and what a user owns there counts as planted.

import (
	"fmt"
	"slices"
	"strings"
)

// dacl is an access list of Windows.
type dacl []ace

// ace is an entry of an access list.
type ace struct {
	kind, flags uint8
	rights      uint32
	sid         string // the id of an account or a group
}

const (
	// The kinds of entries. All others have a condition.
	allow = 0
	deny  = 1

	// The flags say who inherits an entry of a folder.
	toFiles      = 0x1
	toFolders    = 0x2
	oneLevelOnly = 0x4

	genericRead    = 0x80000000
	genericExecute = 0x20000000
	genericAll     = 0x10000000
	fileRead       = 0x120089
	fileExecute    = 0x1200a0
)

// isInProfile reports whether a folder is a user's profile, or is below one. profiles is usually C:\Users.
// All users can write to the folder Public, so that is nobody's profile.
func isInProfile(folder, profiles string) bool {
	below, isBelow := strings.CutPrefix(strings.ToLower(folder), strings.ToLower(profiles)+`\`)
	user, _, _ := strings.Cut(below, `\`)
	return isBelow && user != "public"
}

// isPrivileged reports whether an account is self, an administrator, or a service of Windows.
// Services own their data, and TrustedInstaller owns the system's folders.
func isPrivileged(sid, self string) bool {
	const system, localService, networkService, administrators = "S-1-5-18", "S-1-5-19", "S-1-5-20", "S-1-5-32-544"
	const anyService, anyDomain, administrator, domainAdmins = "S-1-5-80-", "S-1-5-21-", "-500", "-512"

	if strings.HasPrefix(sid, anyDomain) {
		return sid == self || strings.HasSuffix(sid, administrator) || strings.HasSuffix(sid, domainAdmins)
	}
	return strings.HasPrefix(sid, anyService) ||
		slices.Contains([]string{self, system, localService, networkService, administrators}, sid)
}

// isForOwner reports whether the entry is for CREATOR OWNER or OWNER RIGHTS. In a guarded folder, no user is an owner.
func (e ace) isForOwner() bool { return e.sid == "S-1-3-0" || e.sid == "S-1-3-4" }

// inherited returns the entries that a folder with this list passes on to a new file or subfolder.
func (list dacl) inherited(isFolder bool) (passed dacl) {
	for _, e := range list {
		reachesChild := (isFolder && e.flags&toFolders != 0) || (!isFolder && e.flags&toFiles != 0)
		e.flags &= toFiles | toFolders | oneLevelOnly
		if !isFolder || e.flags&oneLevelOnly != 0 {
			e.flags = 0
		}
		if reachesChild || e.flags != 0 {
			passed = append(passed, e)
		}
	}
	return passed
}

// withoutWriters returns, in SDDL, a list in which users keep only their rights to read and execute.
// That list inherits nothing. The result is "" if no user may write anyway.
func (list dacl) withoutWriters(self string, isFolder bool) string {
	letsUserWrite := func(e ace) bool {
		writes := e.rights&^(genericRead|genericExecute|fileRead|fileExecute) != 0
		return writes && e.kind != deny && !e.isForOwner() && !isPrivileged(e.sid, self)
	}
	if !slices.ContainsFunc(list, letsUserWrite) {
		return ""
	}

	sddl := "O:BAD:P"
	for _, e := range list {
		if e.kind != allow && e.kind != deny {
			break // We cannot copy its condition, and it may deny what a later entry allows.
		}
		if letsUserWrite(e) {
			e.rights = onlyReading(e.rights)
		}
		if e.rights != 0 && !e.isForOwner() {
			flags := []string{"", "OIIO", "CI", "OICI"}[e.flags&(toFiles|toFolders)]
			sddl += fmt.Sprintf("(%c;%s;%#x;;;%s)", "AD"[e.kind], flags, e.rights, e.sid)
		}
	}
	if isFolder {
		return sddl + "(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)"
	}
	return sddl + "(A;;FA;;;SY)(A;;FA;;;BA)"
}

func onlyReading(rights uint32) uint32 {
	if rights&(genericAll|genericRead) != 0 {
		rights |= fileRead
	}
	if rights&(genericAll|genericExecute) != 0 {
		rights |= fileExecute
	}
	return rights & (fileRead | fileExecute)
}

// letsOthersChange reports whether a folder with this list and owner lets another account replace it or its entries.
// With orAdd, it is enough that such an account can add an entry. Here, a service's account counts as another.
func (list dacl) letsOthersChange(owner, self string, orAdd bool) bool {
	const (
		trustedInstaller = "S-1-5-80-956008885-3418522649-1831038044-1853292631-2271478464"
		inheritOnly      = 0x8

		addFile, addFolder, deleteChild     = 0x2, 0x4, 0x40
		deleteItself, writeList, writeOwner = 0x10000, 0x40000, 0x80000
		genericWrite                        = 0x40000000

		replaces = genericAll | deleteChild | deleteItself | writeList | writeOwner
		adds     = genericWrite | addFile | addFolder
	)
	isOther := func(sid string) bool {
		isService := strings.HasPrefix(sid, "S-1-5-80-") || sid == "S-1-5-19" || sid == "S-1-5-20"
		return sid != self && sid != trustedInstaller && (isService || !isPrivileged(sid, self))
	}

	return isOther(owner) || slices.ContainsFunc(list, func(e ace) bool {
		changes := e.rights&replaces != 0 || (orAdd && e.rights&adds != 0)
		return changes && e.kind != deny && e.flags&inheritOnly == 0 && !e.isForOwner() && isOther(e.sid)
	})
}
