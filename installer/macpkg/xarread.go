package macpkg

import (
	"bytes"
	"compress/zlib"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	xarMaxTOC    = 16 << 20 // bytes
	xarMaxMember = 1 << 30  // bytes
	xarMaxDepth  = 32       // nested folders
)

// xarKind is a checksum type: its number in the header, its name in the table of contents, and its size.
type xarKind struct {
	number uint32
	style  string
	size   int
}

// Signed packages use SHA-256.
var xarKinds = []xarKind{{xarSHA1, "sha1", sha1.Size}, {3, "sha256", sha256.Size}}

type xarDoc struct {
	TOC struct {
		Checksum *xarSum   `xml:"checksum"`
		Files    []xarFile `xml:"file"`
	} `xml:"toc"`
}

type xarSum struct {
	Style  string `xml:"style,attr"`
	Offset uint64 `xml:"offset"`
	Size   uint64 `xml:"size"`
	Text   string `xml:",chardata"`
}

type xarFile struct {
	Name struct {
		Encoding string `xml:"enctype,attr"`
		Text     string `xml:",chardata"`
	} `xml:"name"`
	Type  string    `xml:"type"`
	Mode  string    `xml:"mode"`
	UID   uint32    `xml:"uid"`
	GID   uint32    `xml:"gid"`
	MTime string    `xml:"mtime"`
	Data  *xarData  `xml:"data"`
	Files []xarFile `xml:"file"`
}

type xarData struct {
	Length   uint64 `xml:"length"` // in the heap
	Offset   uint64 `xml:"offset"`
	Size     uint64 `xml:"size"` // after extraction
	Encoding struct {
		Style string `xml:"style,attr"`
	} `xml:"encoding"`
	Extracted xarSum `xml:"extracted-checksum"`
	Archived  xarSum `xml:"archived-checksum"`
}

func xarError(format string, args ...any) error {
	return fmt.Errorf("xar: %w: "+format, append([]any{ErrFormat}, args...)...)
}

// ReadXar decodes an archive and verifies its checksums. It supports files and folders, and zlib compression.
func ReadXar(data []byte) ([]Member, error) {
	be := binary.BigEndian
	if len(data) < xarHeaderSize || string(data[:4]) != xarMagic || be.Uint16(data[6:]) != xarVersion {
		return nil, xarError("no header of version %d", xarVersion)
	}
	headerSize, packed, plain := uint64(be.Uint16(data[4:])), be.Uint64(data[8:]), be.Uint64(data[16:])
	headerFits := headerSize >= xarHeaderSize && headerSize <= uint64(len(data))
	if !headerFits || packed > uint64(len(data))-headerSize || plain > xarMaxTOC {
		return nil, xarError("a header of %d bytes and a table of %d, %d compressed, in %d bytes",
			headerSize, plain, packed, len(data))
	}
	kind := slices.IndexFunc(xarKinds, func(k xarKind) bool { return k.number == be.Uint32(data[24:]) })
	if kind < 0 {
		return nil, xarError("checksums of kind %d are unsupported", be.Uint32(data[24:]))
	}
	tocPacked, heap := data[headerSize:headerSize+packed], data[headerSize+packed:]
	toc, err := inflate(tocPacked, plain)
	if err != nil {
		return nil, xarError("the table of contents: %w", err)
	}
	var doc xarDoc
	if err := xml.Unmarshal(toc, &doc); err != nil {
		return nil, xarError("the table of contents: %w", err)
	}
	c, size := doc.TOC.Checksum, uint64(xarKinds[kind].size)
	isOfKind := c != nil && strings.EqualFold(c.Style, xarKinds[kind].style) && c.Size == size
	if !isOfKind || c.Offset > uint64(len(heap)) || size > uint64(len(heap))-c.Offset {
		return nil, xarError("the table of contents has no checksum")
	}
	c.Text = hex.EncodeToString(heap[c.Offset : c.Offset+size])
	if err := c.verify(tocPacked); err != nil {
		return nil, xarError("the table of contents: %w", err)
	}
	var out []Member
	if err := xarMembers(&out, map[string]bool{}, doc.TOC.Files, "", heap, 0); err != nil {
		return nil, err
	}
	return out, nil
}

func xarMembers(out *[]Member, seen map[string]bool, files []xarFile, folder string, heap []byte, depth int) error {
	if depth == xarMaxDepth {
		return xarError("over %d nested folders", xarMaxDepth)
	}
	for _, f := range files {
		name := folder + f.Name.Text
		mode, err := strconv.ParseUint(f.Mode, 8, 12)
		validName := f.Name.Encoding == "" && !strings.Contains(f.Name.Text, "/") && xarPath(name)
		if err != nil || !validName || seen[name] {
			return xarError("%q with mode %q, or it is duplicated", name, f.Mode)
		}
		seen[name] = true
		m := Member{Path: name, Mode: uint32(mode), UID: f.UID, GID: f.GID}
		if f.MTime != "" {
			t, err := time.Parse(xarTime, f.MTime)
			if err != nil {
				return xarError("%q has the invalid time %q", name, f.MTime)
			}
			m.MTime = t.Unix()
		}
		switch {
		case f.Type == "directory" && f.Data == nil:
			m.Dir = true
		case f.Type == "file" && len(f.Files) == 0:
			if m.Data, err = xarBody(f.Data, heap); err != nil {
				return xarError("%q: %w", name, err)
			}
		default:
			return xarError("%q is of type %q", name, f.Type)
		}
		*out = append(*out, m)
		if err := xarMembers(out, seen, f.Files, name+"/", heap, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// xarBody extracts a member from the heap. A file without data is empty.
func xarBody(d *xarData, heap []byte) ([]byte, error) {
	if d == nil {
		return nil, nil
	}
	if d.Offset > uint64(len(heap)) || d.Length > uint64(len(heap))-d.Offset || d.Size > xarMaxMember {
		return nil, fmt.Errorf("%d bytes at %d of %d, %d taken out", d.Length, d.Offset, len(heap), d.Size)
	}
	archived := heap[d.Offset : d.Offset+d.Length]
	if err := d.Archived.verify(archived); err != nil {
		return nil, err
	}
	body := archived
	switch d.Encoding.Style {
	case "", "application/octet-stream":
		if d.Length != d.Size {
			return nil, fmt.Errorf("%d bytes stored of %d", d.Length, d.Size)
		}
	case "application/x-gzip":
		var err error
		if body, err = inflate(archived, d.Size); err != nil {
			return nil, err
		}
	default:
		return nil, fmt.Errorf("encoding %q is unsupported", d.Encoding.Style)
	}
	if err := d.Extracted.verify(body); err != nil {
		return nil, err
	}
	return slices.Clip(body), nil
}

func (s xarSum) verify(data []byte) error {
	var got []byte
	switch strings.ToLower(s.Style) {
	case "sha1":
		sum := sha1.Sum(data)
		got = sum[:]
	case "sha256":
		sum := sha256.Sum256(data)
		got = sum[:]
	default:
		return fmt.Errorf("a checksum of style %q", s.Style)
	}
	if want := strings.TrimSpace(s.Text); !strings.EqualFold(want, hex.EncodeToString(got)) {
		return fmt.Errorf("the checksum is %x, expected %.80q", got, want)
	}
	return nil
}

// inflate decompresses a zlib stream of exactly size bytes.
func inflate(packed []byte, size uint64) ([]byte, error) {
	z, err := zlib.NewReader(bytes.NewReader(packed))
	if err != nil {
		return nil, err
	}
	defer z.Close()
	out, err := io.ReadAll(io.LimitReader(z, int64(size)+1))
	if err != nil {
		return nil, err
	}
	if uint64(len(out)) != size {
		return nil, fmt.Errorf("%d bytes or more, expected %d", len(out), size)
	}
	return out, nil
}
