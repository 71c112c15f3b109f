package suggest

import "testing"

func TestCommandIsSafeToPaste(t *testing.T) {
	for _, c := range []struct{ template, arg, want string }{
		{"show {machine} {more}", "web1", "show web1 MORE"},
		{"show {machine}", "$(touch pwned)", "show MACHINE"},
		{"show {machine}", "--help", "show MACHINE"},
		{"show {machine}", "{machine}", "show MACHINE"},
		{"cd {folder}", "/Application Support", `cd "/Application Support"`},
		{"cd {folder}", "/a $b", "cd '/a $b'"},
	} {
		if got := Command(c.template, c.arg); got != c.want {
			t.Errorf("%q with %q is %q, want %q", c.template, c.arg, got, c.want)
		}
	}
}
