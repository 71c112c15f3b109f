package macpkg

import (
	"bytes"
	"compress/zlib"
	"crypto/sha1"
	"encoding/binary"
	"encoding/xml"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
)

// A xar archive is a header, a compressed XML table of contents, and a heap that starts with the table's checksum.
const (
	xarMagic      = "xar!"
	xarHeaderSize = 28 // bytes
	xarVersion    = 1
	xarSHA1       = 1 // the checksum type that every macOS supports
	xarTime       = "2006-01-02T15:04:05Z"
)

// Member is a file or folder of a xar archive.
type Member struct {
	Path     string // clean, relative, with slashes
	Dir      bool
	Mode     uint32 // permissions
	UID, GID uint32
	MTime    int64 // seconds since 1970, UTC
	Data     []byte
}

// WriteXar encodes members in order, uncompressed. A folder must precede its content. made is in Unix seconds.
func WriteXar(members []Member, made int64) ([]byte, error) {
	var w xarWriter
	w.toc.WriteString(xml.Header + "<xar>\n <toc>\n")
	w.line("<creation-time>%s</creation-time>", time.Unix(made, 0).UTC().Format(strings.TrimSuffix(xarTime, "Z")))
	w.line(`<checksum style="sha1">`)
	w.line(" <offset>0</offset>")
	w.line(" <size>%d</size>", sha1.Size)
	w.line("</checksum>")
	if err := w.addMembers(members); err != nil {
		return nil, err
	}
	w.toc.WriteString(" </toc>\n</xar>\n")

	packed, err := compressTOC(w.toc.Bytes())
	if err != nil {
		return nil, err
	}
	sum := sha1.Sum(packed)
	return slices.Concat(xarHeader(len(packed), w.toc.Len()), packed, sum[:], w.data.Bytes()), nil
}

// xarWriter collects the table of contents, and the files' data.
type xarWriter struct {
	toc  bytes.Buffer
	data bytes.Buffer // the heap, without the table's checksum
	open []string     // the folders whose elements are not closed yet, outermost first
}

// addMembers validates the members' paths, and nests each member's element in that of its folder.
func (w *xarWriter) addMembers(members []Member) error {
	seen := map[string]bool{}
	for i, m := range members {
		if !xarPath(m.Path) || seen[m.Path] {
			return fmt.Errorf("%w: %q is not a valid path, or is duplicated", ErrPlan, m.Path)
		}
		seen[m.Path] = true

		folder := path.Dir(m.Path)
		depth := slices.Index(w.open, folder) + 1
		if depth == 0 && folder != "." {
			return fmt.Errorf("%w: the folder of %s is missing right before it", ErrPlan, m.Path)
		}
		w.closeFolders(depth)
		if err := w.addElement(i+1, m); err != nil {
			return err
		}
	}
	w.closeFolders(0)
	return nil
}

// addElement describes one member. A folder's element stays open for its content.
func (w *xarWriter) addElement(id int, m Member) error {
	var name strings.Builder
	if err := xml.EscapeText(&name, []byte(path.Base(m.Path))); err != nil {
		return err
	}

	w.line(`<file id="%d">`, id)
	kind := "directory"
	if !m.Dir {
		kind = "file"
		w.addData(m.Data)
	}
	w.line(" <mtime>%s</mtime>", time.Unix(m.MTime, 0).UTC().Format(xarTime))
	w.line(" <gid>%d</gid>", m.GID)
	w.line(" <uid>%d</uid>", m.UID)
	w.line(" <mode>%04o</mode>", m.Mode)
	w.line(" <type>%s</type>", kind)
	w.line(" <name>%s</name>", name.String())

	if m.Dir {
		w.open = append(w.open, m.Path)
	} else {
		w.line("</file>")
	}
	return nil
}

// addData appends a file's content to the heap, and says in the table where it is.
func (w *xarWriter) addData(data []byte) {
	sum := sha1.Sum(data)
	w.line(" <data>")
	w.line("  <length>%d</length>", len(data))
	w.line("  <offset>%d</offset>", sha1.Size+w.data.Len())
	w.line("  <size>%d</size>", len(data))
	w.line(`  <encoding style="application/octet-stream"/>`)
	w.line(`  <extracted-checksum style="sha1">%x</extracted-checksum>`, sum)
	w.line(`  <archived-checksum style="sha1">%x</archived-checksum>`, sum)
	w.line(" </data>")
	w.data.Write(data)
}

// closeFolders closes the innermost folders, until only depth folders are open.
func (w *xarWriter) closeFolders(depth int) {
	for len(w.open) > depth {
		w.open = w.open[:len(w.open)-1]
		w.line("</file>")
	}
}

// line adds a line to the table, indented for <xar>, <toc> and each open folder.
func (w *xarWriter) line(format string, args ...any) {
	w.toc.WriteString(strings.Repeat(" ", 2+len(w.open)) + fmt.Sprintf(format, args...) + "\n")
}

func compressTOC(toc []byte) ([]byte, error) {
	var packed bytes.Buffer
	z, err := zlib.NewWriterLevel(&packed, zlib.BestCompression)
	if err != nil {
		return nil, err
	}
	if _, err := z.Write(toc); err != nil {
		return nil, err
	}
	if err := z.Close(); err != nil {
		return nil, err
	}
	return packed.Bytes(), nil
}

// xarHeader returns the archive's header. The sizes are those of the table of contents, in bytes.
func xarHeader(packedSize, plainSize int) []byte {
	header := []byte(xarMagic)
	header = binary.BigEndian.AppendUint16(header, xarHeaderSize)
	header = binary.BigEndian.AppendUint16(header, xarVersion)
	header = binary.BigEndian.AppendUint64(header, uint64(packedSize))
	header = binary.BigEndian.AppendUint64(header, uint64(plainSize))
	return binary.BigEndian.AppendUint32(header, xarSHA1)
}

// xarPath tells whether p is a clean relative path below its folder.
func xarPath(p string) bool {
	if p != path.Clean(p) || strings.ContainsRune(p, 0) { // An empty path is not clean.
		return false
	}
	first, _, _ := strings.Cut(p, "/") // empty for an absolute path
	return first != "" && first != "." && first != ".."
}
