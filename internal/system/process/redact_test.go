package process

import (
	"strings"
	"testing"
)

func TestRedact(t *testing.T) {
	public := "-----BEGIN CERTIFICATE-----\nA\n-----END CERTIFICATE-----"
	block := "-----BEGIN EC PRIVATE KEY-----\nSECRET\n-----END EC PRIVATE KEY-----"
	for in, want := range map[string]string{
		"before\n" + block + "\nafter":             "before\n" + withheld + "\nafter",
		block + block:                              withheld + withheld,
		"x -----BEGIN PRIVATE KEY-----\nSECRET":    "x " + withheld,
		"SECRET\n-----END PRIVATE KEY-----\nafter": withheld + "\nafter",
		"no key here":                              "no key here",
		public:                                     public,
		"the word PRIVATE KEY----- alone":          "the word PRIVATE KEY----- alone",
	} {
		if got := Redact(in); got != want {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
}

func FuzzRedact(f *testing.F) {
	f.Add("a", "b")
	f.Fuzz(func(t *testing.T, before, after string) {
		if strings.Contains(before+after, "KEY") {
			return
		}
		s := Redact(before + "\n-----BEGIN PRIVATE KEY-----\nSECRETSECRET\n-----END PRIVATE KEY-----\n" + after)
		if strings.Contains(s, "SECRETSECRET") && !strings.Contains(before+after, "SECRET") {
			t.Fatalf("%q", s)
		}
	})
}

func TestEnvironment(t *testing.T) {
	for _, name := range []string{"PACE_SECRET", "pace_low", "NOTIFY_SOCKET", "WATCHDOG_USEC", "LISTEN_FDS"} {
		t.Setenv(name, "only-for-the-node")
	}
	t.Setenv("LANG", "for-all")

	got := strings.Join(environment(nil), " ")
	if strings.Contains(got, "only-for-the-node") || !strings.Contains(got, "LANG=for-all") {
		t.Error("the wrong variables were removed")
	}
}
