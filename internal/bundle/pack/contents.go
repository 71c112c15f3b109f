package pack

import (
	"archive/tar"
	"bytes"
	"io"

	"pace-node/internal/format/signed"
)

// Contents gives the files of a packed folder, as a machine would get them.
type Contents struct {
	packed *Packed
	small  map[string][]byte        // by name
	large  map[string]signed.Pieces // by name
}

// Contents reads the archive. So whoever uses the result cannot reach a file that a push would leave out.
func (p *Packed) Contents() (Contents, error) {
	c := Contents{packed: p, small: map[string][]byte{}, large: map[string]signed.Pieces{}}
	err := signed.ReadArchive(bytes.NewReader(p.Archive), func(entry *tar.Header, content io.Reader) error {
		data, err := io.ReadAll(content)
		if err == nil && entry.Typeflag == signed.TypeLarge {
			c.large[entry.Name], err = signed.DecodePieces(data)
		} else {
			c.small[entry.Name] = data
		}
		return err
	})
	return c, err
}

// Read returns the content of a regular file, such as an entry's From. The caller must not change it.
func (c Contents) Read(name string) ([]byte, error) {
	content := c.small[name]
	for _, piece := range c.large[name] {
		data, err := c.packed.ReadPiece(piece)
		if err != nil {
			return nil, err
		}
		content = append(content, data...)
	}
	return content, nil
}
