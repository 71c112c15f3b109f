package local

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/machine/config"
	"pace-node/test/textforms"
)

func TestASecretLeavesTheOptionsFileInAnyLayout(t *testing.T) {
	for _, text := range []string{
		"# mine\njoin: pace1-ab\nname: birch\n",
		"# mine\nname: birch\njoin: 'pace1-ab' # until May\n",
		"# mine\r\n\"join\": \"pace1-ab\"\r\nname: birch",
		"# mine\n{join: pace1-ab, name: birch}",
		"# mine\n{name: birch, join: pace1-ab}",
		"# mine\njoin: >-\n  pace1-a\n  b\nname: birch\n",
		"# mine\njoin: |\n  pace1-ab\nname: birch\n",
		textforms.UTF16("# mine\r\njoin: pace1-ab\r\nname: birch\r\n"),
	} {
		file := optionsFile(filepath.Join(t.TempDir(), "options.yaml"))
		if err := os.WriteFile(file.path(), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}

		err := file.set("join", "")
		after, _ := os.ReadFile(file.path())
		loaded, _, loadErr := config.Parse([]string{"--config=" + file.path()}, nil, nil, os.ReadFile)
		keepsTheRest := strings.Contains(string(after), "# mine") && loaded.Name == "birch"
		if err = errors.Join(err, loadErr); err != nil || strings.Contains(string(after), "pace1") || !keepsTheRest {
			t.Errorf("%q became %q: %v", text, after, err)
		}
	}
}
