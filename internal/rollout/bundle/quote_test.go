package bundle

import (
	"encoding/json"
	"strings"
	"testing"
)

func FuzzQuotedOutputIsRemoved(f *testing.F) {
	f.Add("no package", uint8(0))
	f.Add(`a "b" \ ” c: “d \`, uint8(0))
	f.Add(`cut off \" here`, uint8(5))
	f.Fuzz(func(t *testing.T, line string, cut uint8) {
		const public = "apply exited with status 1"
		text := public + quote(line)
		want := public
		if cut == 0 {
			text += " (went back)"
			want += " (went back)"
		} else {
			text = head(text, max(len(text)-int(cut), len(public+": “")))
		}
		text = strings.ToValidUTF8(text, "?")

		var got []string
		document, _ := json.Marshal([]string{text, "next"})
		if err := json.Unmarshal(PublicJSON(document), &got); err != nil || got[0] != want || got[1] != "next" {
			t.Errorf("JSON: got %q, %v; want %q", got, err, want)
		}
		if got := PublicText(text); got != want {
			t.Errorf("text: got %q, want %q", got, want)
		}
	})
}
