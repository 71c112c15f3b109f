package signed

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"slices"
	"testing"
)

// listIn returns an archive with one large file, which consists of pieces.
func listIn(t *testing.T, pieces Pieces) *bytes.Buffer {
	t.Helper()
	var archive bytes.Buffer
	zipped := gzip.NewWriter(&archive)
	files := tar.NewWriter(zipped)
	list := pieces.Encode()
	headerErr := files.WriteHeader(&tar.Header{Name: "video", Typeflag: TypeLarge, Size: int64(len(list))})
	_, err := files.Write(list)
	if err := errors.Join(headerErr, err, files.Close(), zipped.Close()); err != nil {
		t.Fatal(err)
	}
	return &archive
}

func TestLimitsOfALargeFile(t *testing.T) {
	longestList := slices.Repeat(Pieces{{Size: MinPiece}}, MaxLarge/MinPiece)

	for name, c := range map[string]struct {
		pieces Pieces
		want   error
	}{
		"the largest size in the smallest pieces": {longestList, nil},
		"one byte more":      {slices.Concat(longestList, Pieces{{Size: 1}}), ErrDamaged},
		"a small last piece": {Pieces{{Size: MinPiece}, {Size: 1}}, nil},
		// Each piece is a file on every voter. With tiny ones, a limited key could use far more disk than its share.
		"a small first piece": {Pieces{{Size: 1}, {Size: MinPiece}}, ErrDamaged},
	} {
		if _, err := LargeFiles(listIn(t, c.pieces)); !errors.Is(err, c.want) {
			t.Errorf("%s: got the error %v, want %v", name, err, c.want)
		}
	}
}
