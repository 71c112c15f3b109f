package runs

import (
	"testing"

	"pace-node/internal/format/signed"
	"pace-node/internal/util/redact"
)

func TestOthersSeeOnlyTheProgram(t *testing.T) {
	folder := &signed.Folder{SHA256: "0123456789abcdef"}
	for _, c := range []struct {
		command signed.Command
		want    string
	}{
		{signed.Command{Argv: []string{"uptime"}}, "uptime"},
		{signed.Command{Argv: []string{"mysql", "-pSECRET"}}, "mysql …"},
		{signed.Command{Argv: []string{"./load", "SECRET"}, Folder: folder}, "./load …"},
		{signed.Command{Argv: []string{`C:\tools\net.exe`, "SECRET"}}, `C:\tools\net.exe …`},
		{signed.Command{Argv: []string{"mysql -pSECRET"}}, "mysql …"},
		{signed.Command{Argv: []string{"mysql\n-pSECRET"}}, "…"},
		{signed.Command{Argv: []string{"PGPASSWORD=SECRET", "psql"}}, "…"},
		{signed.Command{Argv: []string{"postgres://app:SECRET@db"}}, "…"},
		{signed.Command{Argv: []string{redact.DiffStart, "SECRET"}}, "…"},
		{signed.Command{Diff: true, Folder: folder}, redact.DiffStart + "0123456789ab)"},
	} {
		got := redact.WithoutArguments(describe(c.command))
		if got != c.want {
			t.Errorf("%q is shown as %q, want %q", c.command.Argv, got, c.want)
		}
		if again := redact.WithoutArguments(got); again != got { // A learner shortens the leader's answer once more.
			t.Errorf("%q becomes %q", got, again)
		}
	}
}
