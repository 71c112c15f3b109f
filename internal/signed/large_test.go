package signed

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"testing"
)

// Each piece is a file on every voter. With tiny pieces, a limited key could use up far more disk than its share.
func TestOnlyTheLastPieceMayBeSmall(t *testing.T) {
	for _, c := range []struct {
		pieces Pieces
		want   error
	}{
		{Pieces{{Size: MinPiece}, {Size: 1}}, nil},
		{Pieces{{Size: 1}, {Size: MinPiece}}, ErrDamaged},
	} {
		var archive bytes.Buffer
		zipped := gzip.NewWriter(&archive)
		files := tar.NewWriter(zipped)
		list := c.pieces.Encode()
		headerErr := files.WriteHeader(&tar.Header{Name: "video", Typeflag: TypeLarge, Size: int64(len(list))})
		_, err := files.Write(list)
		if err := errors.Join(headerErr, err, files.Close(), zipped.Close()); err != nil {
			t.Fatal(err)
		}

		if _, err := LargeFiles(&archive); !errors.Is(err, c.want) {
			t.Errorf("the first piece has %d bytes: got the error %v, want %v", c.pieces[0].Size, err, c.want)
		}
	}
}
