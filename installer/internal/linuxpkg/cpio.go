package linuxpkg

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

const (
	cpioMagic     = "070701"     // the format of SVR4, without checksums
	cpioEnd       = "TRAILER!!!" // the name of the last member
	cpioAlignment = 4            // each header and each content starts at a multiple of this
)

// cpioMember is one file of a cpio archive.
type cpioMember struct {
	header  cpioHeader
	name    string
	content []byte
}

// cpioHeader has the fields in the order of the format.
type cpioHeader struct {
	Magic                     [len(cpioMagic)]byte
	Inode, Mode, Owner, Group cpioNumber
	Links, Modified           cpioNumber
	ContentSize               cpioNumber
	DiskMajor, DiskMinor      cpioNumber
	DeviceMajor, DeviceMinor  cpioNumber
	NameSize                  cpioNumber // includes the NUL byte that ends the name
	Checksum                  cpioNumber
}

// cpioNumber is a number in hexadecimal digits.
type cpioNumber [8]byte

func (n cpioNumber) parse() (int, error) {
	value, err := strconv.ParseUint(string(n[:]), 16, 31)
	return int(value), err
}

// renamed prefixes each absolute name in a cpio archive with a dot.
func renamed(archive []byte) (out []byte, _ error) {
	for rest := archive; ; {
		member, next, err := cutMember(rest)
		if err != nil {
			return nil, fmt.Errorf("%w: its archive at %d: %w", ErrRPM, len(archive)-len(rest), err)
		}
		rest = next

		if strings.HasPrefix(member.name, "/") {
			member.name = "." + member.name
		}
		out = member.appendTo(out)
		if member.name == cpioEnd {
			return out, nil
		}
	}
}

// cutMember returns the first member of an archive, and what follows it.
func cutMember(archive []byte) (member cpioMember, rest []byte, _ error) {
	nameStart, err := binary.Decode(archive, binary.BigEndian, &member.header)
	if err != nil || string(member.header.Magic[:]) != cpioMagic {
		return member, nil, errors.New("no member starts there")
	}
	nameSize, nameErr := member.header.NameSize.parse()
	contentSize, contentErr := member.header.ContentSize.parse()
	if err := errors.Join(nameErr, contentErr); err != nil {
		return member, nil, err
	}

	contentStart := roundUp(nameStart+nameSize, cpioAlignment)
	if nameSize < 1 || contentSize > len(archive)-contentStart {
		return member, nil, errors.New("the member is incomplete")
	}
	member.name = strings.TrimRight(string(archive[nameStart:][:nameSize]), "\x00")
	member.content = archive[contentStart:][:contentSize]

	end := min(roundUp(contentStart+contentSize, cpioAlignment), len(archive))
	return member, archive[end:], nil
}

func (m cpioMember) appendTo(archive []byte) []byte {
	name := m.name + "\x00"
	m.header.NameSize = cpioNumber(fmt.Appendf(nil, "%08x", len(name)))

	archive, _ = binary.Append(archive, binary.BigEndian, m.header) // A struct of byte arrays always encodes.
	archive = padded(append(archive, name...))
	return padded(append(archive, m.content...))
}

func padded(archive []byte) []byte {
	return append(archive, make([]byte, roundUp(len(archive), cpioAlignment)-len(archive))...)
}
