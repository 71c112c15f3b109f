package local

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"pace-node/internal/machine/statedir"
	"pace-node/test/textforms"
)

// In UTF-16, one byte of 上 is that of a line break.
const (
	typedWords   = "f\u00fcnf W\u00f6rter 上 sind genug"
	accentsApart = "fu\u0308nf Wo\u0308rter 上 sind genug"
	inCodePage   = "f\x81nf W\x94rter sind genug"
)

func fileWith(t *testing.T, content string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func openBackup(path string, passphrase []byte) error {
	file, err := statedir.OpenBackup(path)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = statedir.DecryptBackup(file, passphrase)
	return err
}

func openWithFile(t *testing.T, path, content string) error {
	passphrase, err := Passphrase(fileWith(t, content))
	return errors.Join(err, openBackup(path, passphrase))
}

func TestTheSameWordsOpenABackup(t *testing.T) {
	forms := textforms.Of(typedWords + "\n")
	forms["accents apart"] = accentsApart
	forms["quotes"] = `"` + typedWords + "\" \r\n"
	forms["no-break spaces"] = strings.ReplaceAll(typedWords+" ", " ", "\u00a0")

	for name, content := range forms {
		path := filepath.Join(t.TempDir(), "backup")
		passphrase, err := NewPassphrase(fileWith(t, content))
		if err == nil {
			err = statedir.WriteBackup(path, statedir.CheckBackupPath, passphrase, func(io.Writer) error { return nil })
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}

		if err := openBackup(path, []byte(typedWords)); err != nil {
			t.Errorf("made with %s, opened with the typed words: %v", name, err)
		}
		if err := openWithFile(t, path, content); err != nil {
			t.Errorf("made and opened with %s: %v", name, err)
		}
		if err := openBackup(path, []byte(strings.ToUpper(typedWords))); !errors.Is(err, statedir.ErrPassphrase) {
			t.Errorf("made with %s, opened with other words: %v", name, err)
		}
	}
}

// Version 0.1.0 encrypted a backup with the bytes of the file's first line.
func TestAnEarlierBackupStillOpens(t *testing.T) {
	for line, typed := range map[string]string{
		typedWords + " ": typedWords, accentsApart: typedWords, accentsApart + " ": typedWords,
		`"` + typedWords + `" `: typedWords, "eleven byte ": "eleven byte",
		inCodePage + " ": "", "\t" + typedWords + "  ": "", strings.Repeat(" ", 12): "",
	} {
		var sealed bytes.Buffer
		recipient, _ := age.NewScryptRecipient(line)
		recipient.SetWorkFactor(1)
		plain, _ := age.Encrypt(&sealed, recipient)
		plain.Close()
		path := fileWith(t, sealed.String())

		if err := openWithFile(t, path, line+"\r\n"); err != nil {
			t.Errorf("%q, with its file: %v", line, err)
		}
		if err := openBackup(path, []byte(typed)); typed != "" && err != nil {
			t.Errorf("%q, with the typed words: %v", line, err)
		}
	}
}

func TestANewBackupNeedsWordsThatCanBeTyped(t *testing.T) {
	withoutMark := textforms.UTF16(words + "\r\n")[2:]
	for _, content := range []string{inCodePage + " \r\n", withoutMark, strings.Repeat(" ", 12)} {
		if _, err := NewPassphrase(fileWith(t, content)); !errors.Is(err, statedir.ErrPassphrase) {
			t.Errorf("%q: got %v", content, err)
		}
	}
}
