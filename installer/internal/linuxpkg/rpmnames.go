package linuxpkg

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"
)

// An rpm of format 4 has a lead, a signature header, a main header, and a compressed cpio archive.
const (
	rpmLead      = 96 // the size of the lead, which is obsolete
	rpmAlignment = 8  // the main header starts at a multiple of this
)

// The tags of the values that depend on the archive.
const (
	rpmSize       = 1000
	rpmSHA256     = 273
	rpmPayloadSum = 5092
)

// The types of those values.
const (
	rpmInt32       = 4
	rpmString      = 6
	rpmStringArray = 8
)

// rpmIntro starts a header. The entries follow, and then their data.
type rpmIntro struct {
	Magic    [4]byte
	_        [4]byte
	Entries  uint32
	DataSize uint32
}

// rpmEntry describes the values of one tag.
type rpmEntry struct {
	Tag    uint32
	Type   uint32
	Offset uint32 // from the start of the header's data
	Count  uint32
}

var (
	rpmMagic = [4]byte{0x8e, 0xad, 0xe8, 1}

	// ErrRPM means that an rpm does not have nfpm's usual layout.
	ErrRPM = errors.New("unexpected rpm layout")
)

// relativeNames changes the archive's paths from nfpm's /usr/bin to rpmbuild's ./usr/bin.
// With absolute paths, unpacking with cpio -id overwrites the machine's own files. rpmlint unpacks that way.
func relativeNames(rpm []byte) ([]byte, error) {
	signature, err := rpmHeader(rpm, rpmLead)
	if err != nil {
		return nil, err
	}
	header, err := rpmHeader(rpm, roundUp(signature.end, rpmAlignment))
	if err != nil {
		return nil, err
	}
	archive, err := zstd.DecodeTo(nil, rpm[header.end:])
	if err != nil {
		return nil, fmt.Errorf("%w: its archive: %w", ErrRPM, err)
	}
	if archive, err = renamed(archive); err != nil {
		return nil, err
	}
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	if err != nil {
		return nil, err
	}
	packed := encoder.EncodeAll(archive, nil)

	// Update the archive's checksum, the header's checksum and the total size.
	out := bytes.Clone(rpm[:header.end])
	set := func(in *rpmPart, tag, kind uint32, text []byte) {
		at, failed := in.find(rpm, tag, kind, len(text))
		if failed != nil {
			err = errors.Join(err, failed)
			return
		}
		copy(out[at:], text)
	}
	sum := sha256.Sum256(packed)
	set(header, rpmPayloadSum, rpmStringArray, []byte(hex.EncodeToString(sum[:])))
	sum = sha256.Sum256(out[header.start:])
	set(signature, rpmSHA256, rpmString, []byte(hex.EncodeToString(sum[:])))
	set(signature, rpmSize, rpmInt32, binary.BigEndian.AppendUint32(nil, uint32(header.end-header.start+len(packed))))
	if err != nil {
		return nil, err
	}
	return append(out, packed...), nil
}

// rpmPart is a header of an rpm.
type rpmPart struct {
	start, data, end int // offsets in the file
	entries          []rpmEntry
}

// rpmHeader reads the header at an offset.
func rpmHeader(rpm []byte, start int) (*rpmPart, error) {
	rest := bytes.NewReader(rpm[min(start, len(rpm)):])
	var intro rpmIntro
	if err := binary.Read(rest, binary.BigEndian, &intro); err != nil || intro.Magic != rpmMagic {
		return nil, fmt.Errorf("%w: no header at %d", ErrRPM, start)
	}
	entriesSize := int64(intro.Entries) * int64(binary.Size(rpmEntry{}))
	if entriesSize+int64(intro.DataSize) > int64(rest.Len()) {
		return nil, fmt.Errorf("%w: the header at %d is longer than the file", ErrRPM, start)
	}

	entries := make([]rpmEntry, intro.Entries)
	if err := binary.Read(rest, binary.BigEndian, entries); err != nil {
		return nil, err
	}
	data := len(rpm) - rest.Len()
	return &rpmPart{start: start, data: data, end: data + int(intro.DataSize), entries: entries}, nil
}

// find returns the offset of a tag's only value, and checks its type and length.
func (p *rpmPart) find(rpm []byte, tag, kind uint32, length int) (int, error) {
	for _, entry := range p.entries {
		if entry.Tag != tag {
			continue
		}
		fits := int64(entry.Offset)+int64(length) <= int64(p.end-p.data)
		if entry.Type != kind || entry.Count != 1 || !fits {
			return 0, fmt.Errorf("%w: tag %d has the wrong type", ErrRPM, tag)
		}

		value := p.data + int(entry.Offset)
		if kind != rpmInt32 && bytes.IndexByte(rpm[value:p.end], 0) != length {
			return 0, fmt.Errorf("%w: tag %d is not %d bytes long", ErrRPM, tag, length)
		}
		return value, nil
	}
	return 0, fmt.Errorf("%w: tag %d is missing", ErrRPM, tag)
}

func roundUp(n, multiple int) int { return (n + multiple - 1) / multiple * multiple }
