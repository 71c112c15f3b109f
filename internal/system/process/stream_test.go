package process

import (
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

func redactInPieces(text string, size int) string {
	var out strings.Builder
	r := &Redactor{To: &out}
	for piece := range slices.Chunk([]byte(text), size) {
		r.Write(piece)
	}
	r.Flush()
	return out.String()
}

func FuzzRedactor(f *testing.F) {
	f.Add("before\n", "\nafter", uint8(0))
	f.Add("a-b -----BEGIN ", "-", uint8(6))
	f.Add(strings.Repeat("-", 500), "--", uint8(30))
	f.Fuzz(func(t *testing.T, before, after string, size uint8) {
		if strings.Contains(before+after, "KEY") {
			return
		}
		text := before + "-----BEGIN EC PRIVATE KEY-----\nSECRET\n-----END EC PRIVATE KEY-----" + after
		if got, want := redactInPieces(text, int(size)+1), before+withheld+after; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestKeyWithoutAnEndIsWithheld(t *testing.T) {
	got := redactInPieces("before -----BEGIN PRIVATE KEY-----\nSECRET", 3)
	if !strings.HasPrefix(got, "before "+withheld) || strings.Contains(got, "SECRET") {
		t.Errorf("got %q", got)
	}
}

func TestProgramsGetTheMachinesProxy(t *testing.T) {
	defer func(path string) { loginVariables = path }(loginVariables)
	loginVariables = filepath.Join(t.TempDir(), "environment")
	content := `LD_PRELOAD=/not/this
http_proxy="http://a:p#w@proxy:3128"
export HTTPS_PROXY=http://proxy:3129 # a comment
#ftp_proxy=http://old
no_proxy='localhost, .example'
all_proxy=socks5://machine
`
	if err := os.WriteFile(loginVariables, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"http_proxy", "https_proxy", "ftp_proxy", "no_proxy", "all_proxy", "ld_preload"} {
		for _, spelling := range []string{name, strings.ToUpper(name)} {
			t.Setenv(spelling, "")
			os.Unsetenv(spelling)
		}
	}
	t.Setenv("ALL_PROXY", "socks5://service")

	want := []string{"ALL_PROXY=socks5://service"}
	if runtime.GOOS == "linux" {
		want = append(want,
			"http_proxy=http://a:p#w@proxy:3128", "HTTPS_PROXY=http://proxy:3129", "no_proxy=localhost, .example")
	}
	got := slices.DeleteFunc(environment(nil), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return !strings.Contains(content, name+"=") && name != "ALL_PROXY"
	})
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
