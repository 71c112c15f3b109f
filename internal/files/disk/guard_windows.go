package disk

// This file applies the rules of dacl.go.

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/windows"

	"pace-node/internal/files/ledger"
	"pace-node/internal/system/durable"
)

// After an error, these are empty. No folder is then a profile, and this account counts as a user.
var (
	profilesFolder = sync.OnceValue(func() string {
		path, _ := windows.KnownFolderPath(windows.FOLDERID_UserProfiles, 0)
		return path
	})
	ownSID = sync.OnceValue(func() string {
		sid, _ := durable.CurrentSID()
		return sid
	})
)

// isGuarded is false for an ordinary user's own node, which could not change an administrator's file again.
func (f *folder) isGuarded() bool {
	return windows.GetCurrentProcessToken().IsElevated() && !isInProfile(f.path, profilesFolder())
}

// checkOwner refuses a planted folder. Its owner could replace any file in it, whatever that file's list says.
func (f *folder) checkOwner() error {
	if !f.isGuarded() {
		return nil
	}
	owner, _, err := f.permissions()
	if err != nil || isPrivileged(owner.String(), ownSID()) {
		return err
	}
	name, _, _, _ := owner.LookupAccount("")
	return blocked("%s belongs to %s, who may have planted files in it; rename that folder, and try again",
		f.path, cmp.Or(name, owner.String()))
}

// noteWriters adds to found whether a user owns a file of this folder, or may write to it.
func (f *folder) noteWriters(file *os.File, found *ledger.Found) error {
	if !f.isGuarded() {
		return nil
	}
	owner, list, err := permissionsOf(file)
	if err != nil {
		return err
	}
	found.Planted = !isPrivileged(owner.String(), ownSID())
	found.Access.SafeACL = list.withoutWriters(ownSID(), false)
	return nil
}

// aclForNew returns the ACL for a new file or subfolder, or "" if that may inherit its ACL.
func (f *folder) aclForNew(isFolder bool) (string, error) {
	if !f.isGuarded() {
		return "", nil
	}
	_, list, err := f.permissions()
	return list.inherited(isFolder).withoutWriters(ownSID(), isFolder), err
}

func (f *folder) createFolder(name string, _ fs.FileMode) error {
	sddl, err := f.aclForNew(true)
	if err != nil {
		return err
	}
	created, err := f.create(name, sddl, windows.FILE_GENERIC_READ, windows.FILE_DIRECTORY_FILE)
	if err != nil {
		return err
	}
	return created.Close()
}

func (f *folder) permissions() (owner *windows.SID, list dacl, err error) {
	handle, err := f.Open(".")
	if err != nil {
		return nil, nil, err
	}
	defer handle.Close()
	return permissionsOf(handle)
}

func permissionsOf(file *os.File) (owner *windows.SID, list dacl, err error) {
	descriptor, err := descriptorOf(file)
	if err != nil {
		return nil, nil, err
	}
	if owner, _, err = descriptor.Owner(); err != nil || owner == nil {
		return nil, nil, errors.New("its drive stores no owners; use a drive with NTFS")
	}
	entries, _, err := descriptor.DACL()
	if err != nil || entries == nil { // Without a list, everybody has all rights.
		return owner, dacl{{kind: allow, rights: genericAll, sid: "S-1-1-0"}}, nil
	}

	for index := range uint32(entries.AceCount) {
		var entry *windows.ACCESS_ALLOWED_ACE
		if err := windows.GetAce(entries, index, &entry); err != nil {
			return nil, nil, fmt.Errorf("cannot read its permissions: %w", err)
		}
		list = append(list, ace{
			kind: entry.Header.AceType, flags: entry.Header.AceFlags, rights: uint32(entry.Mask),
			sid: (*windows.SID)(unsafe.Pointer(&entry.SidStart)).String(),
		})
	}
	return owner, list, nil
}
