package textfile

import "testing"

func TestDecode(t *testing.T) {
	for name, c := range map[string]struct{ file, want string }{
		"empty":                  {"", ""},
		"one byte":               {"a", "a"},
		"UTF-8":                  {"Malmö\r\n", "Malmö\r\n"},
		"UTF-8 with a mark":      {"\xef\xbb\xbfö", "ö"},
		"only a mark":            {"\xff\xfe", ""},
		"UTF-16, little-endian":  {"\xff\xfea\x00\xf6\x00", "aö"},
		"UTF-16, big-endian":     {"\xfe\xff\x00a\x00\xf6", "aö"},
		"UTF-16 that is cut off": {"\xff\xfea\x00b", "a\ufffd"},
		"Windows-1252":           {"Malm\xf6", "Malm\xf6"},
	} {
		if got := string(Decode([]byte(c.file))); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
