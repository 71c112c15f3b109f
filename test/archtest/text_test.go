package archtest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var byteOrderMark = regexp.MustCompile(`(?i)(\\u|\\U0000|0x)(feff|fffe)\b|\\ufeff|\\xef\\xbb|\\357\\273|` +
	`\\xff\\xfe|\\xfe\\xff|0xef, 0xbb|0xff, 0xfe|0xfe, 0xff|x/text/encoding`)

// A reader with its own rules for byte order marks refuses or misreads a file that another reader accepts.
func TestOnlyTextfileKnowsByteOrderMarks(t *testing.T) {
	allowed := []string{
		"internal/util/textfile/textfile.go",
		"internal/format/terms/text.go",   // It lists the invisible characters that no name may have.
		"internal/machine/config/yaml.go", // It lists the characters that YAML forbids.
	}
	root := filepath.Dir(internal)
	for _, folder := range []string{"cmd", "internal", "platform"} {
		err := fs.WalkDir(os.DirFS(root), folder, func(file string, _ fs.DirEntry, err error) error {
			isProduct := strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go")
			if err != nil || !isProduct || slices.Contains(allowed, file) {
				return err
			}
			source, err := os.ReadFile(filepath.Join(root, file))
			if code := byteOrderMark.Find(source); code != nil {
				t.Errorf("%s has %s: use textfile.Decode, or textfile.Mark if the file keeps its bytes", file, code)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
