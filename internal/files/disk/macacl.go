//go:build unix

package disk

// On macOS, a new file inherits entries of its folder's ACL, and its mode does not limit them.
// This file reads such an ACL. It also builds on Linux, so that it can be tested there.

import (
	"encoding/binary"
	"errors"
	"math"
)

var (
	errInheritsACL = errors.New("others could read its secret, because it inherits an ACL from its folder; " +
		"place it in another folder, or remove the entries with file_inherit that this lists: ls -led FOLDER")
	errMalformedACL = errors.New("cannot tell who could read its secret, because its ACL is malformed")
)

// checkMacACL fails if an ACL has an entry that allows anything.
// answer is what fgetattrlist returns for ATTR_CMN_EXTENDED_SECURITY. It is empty if there can be no ACL.
func checkMacACL(answer []byte) error {
	// The answer has its length, and then the offset and the size of a struct kauth_filesec from sys/kauth.h.
	const (
		offsetAt, sizeAt, headerSize = 4, 8, 12
		countAt, entriesAt           = 36, 44
		kindAt, entrySize            = 16, 24
		kindMask, allows             = 0xf, 1
		noACL                        = math.MaxUint32
	)
	number := func(data []byte, at uint64) uint64 { return uint64(binary.NativeEndian.Uint32(data[at:])) }
	if len(answer) < headerSize || number(answer, sizeAt) == 0 {
		return nil
	}
	start, size := offsetAt+number(answer, offsetAt), number(answer, sizeAt)
	if size < entriesAt || start+size > uint64(len(answer)) {
		return errMalformedACL
	}

	security := answer[start : start+size]
	count := number(security, countAt)
	if count == noACL {
		return nil
	}
	if entriesAt+count*entrySize > size {
		return errMalformedACL
	}
	for i := range count {
		if number(security, entriesAt+i*entrySize+kindAt)&kindMask == allows {
			return errInheritsACL
		}
	}
	return nil
}
