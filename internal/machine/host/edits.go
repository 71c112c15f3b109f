package host

// This file saves an administrator's edits of the files that an install generates, such as a unit.
// A checksum in the file tells an edit from the text of another version. packaging/linux/take-over reads it too.

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
)

// ChecksumField belongs into a comment of a generated file. WithChecksum fills it in.
const ChecksumField = "checksum="

var checksumValue = regexp.MustCompile(ChecksumField + `[0-9a-f]{16}`)

func checksum(text string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text))) }

// WithChecksum returns text with its checksum in ChecksumField.
func WithChecksum(text string) string {
	text = checksumValue.ReplaceAllString(text, ChecksumField)
	return strings.Replace(text, ChecksumField, ChecksumField+checksum(text), 1)
}

// isEdited goes by the checksum. A file without one counts as edited if it has a setting that generated lacks.
func isEdited(text, generated string) bool {
	if checksumValue.MatchString(text) {
		return text != WithChecksum(text)
	}

	ours := strings.Split(generated, "\n")
	return slices.ContainsFunc(strings.Split(text, "\n"), func(line string) bool {
		return !strings.HasPrefix(line, "#") && !slices.Contains(ours, line)
	})
}

// SaveEdits copies a generated file if somebody may have edited it. Call it before you replace or delete the file.
// generated is what this version would write.
func (report *Report) SaveEdits(path, generated string) error {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	text := string(data)
	if !isEdited(text, generated) {
		return nil
	}

	// Neither systemd nor launchd loads a file with such a name. It is private, because an edit may hold a password.
	saved := path + ".saved-" + checksum(text)
	if _, err := UpdateFile(saved, text, 0o600); err != nil {
		return err
	}
	report.Notef("%s may have had your edits, which no longer apply. It is saved as %s", path, saved)
	return nil
}
