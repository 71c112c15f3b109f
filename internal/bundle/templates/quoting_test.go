package templates_test

import (
	"encoding/json"
	"net/url"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"pace-node/internal/util/redact"
)

// Each password has the word tortoise, which no quoting changes. test/packages/files tries systemd as the reader.
var passwords = []string{
	"it's-a-tortoise", "plum+7Qx/tortoise==", `''tortoise" $HOME \n %s #1 <Grüße> & 亀\`, " `tortoise`\t' ",
	"first line\nit's a <tortoise>\n",
}

func quote(t *testing.T, password, functions string) string {
	t.Helper()
	find := func(string) ([]byte, bool) { return []byte(password), true }
	rendered, err := newRenderer().Render(entry, []byte(`{{ secret "a" | `+functions+` }}`), web1, find)
	if err != nil {
		t.Fatal(err)
	}
	return string(rendered.Content)
}

func TestReadersGetTheExactPassword(t *testing.T) {
	for _, password := range passwords {
		var decoded string
		if err := json.Unmarshal([]byte(quote(t, password, "json")), &decoded); decoded != password {
			t.Errorf("JSON has %q, want %q: %v", decoded, password, err)
		}
		if query, err := url.ParseQuery("p=" + quote(t, password, "urlquery")); query.Get("p") != password {
			t.Errorf("the query has %q, want %q: %v", query, password, err)
		}
		if runtime.GOOS == "windows" {
			continue
		}

		printed, err := exec.Command("sh", "-c", "P="+quote(t, password, "shell")+`; printf %s "$P"`).Output()
		if string(printed) != password {
			t.Errorf("sh has %q, want %q: %v", printed, password, err)
		}
	}
}

func TestQuotedPasswordIsMasked(t *testing.T) {
	functions := []string{"print", "shell", "json", "urlquery", "html", "js"}
	for _, password := range passwords {
		for _, inner := range functions {
			for _, outer := range functions {
				quoted := quote(t, password, inner+" | "+outer)
				if !strings.Contains(quoted, "tortoise") {
					t.Fatalf("control: %q lacks the word", quoted)
				}

				for line := range strings.Lines(quoted) { // A script may print only one line of the file.
					masked := redact.MaskFrom([]byte(line), 0, redact.NewMasks([][]byte{[]byte(password)}))
					if strings.Contains(string(masked), "tortoise") {
						t.Errorf("%s | %s shows %s", inner, outer, masked)
					}
				}
			}
		}
	}
}
