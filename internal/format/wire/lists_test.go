package wire

import (
	"strings"
	"testing"
)

func TestCheckLists(t *testing.T) {
	for doc, ok := range map[string]bool{
		`[1,2]`: true, `[1,2,3]`: false, `{"a":1,"b":2,"c":3}`: false, `[[1,2],[1,2]]`: true,
		`{"long":[1,2,3]}`: true, `{"long":[1,2,3,4]}`: false, `{"long":[[1,2,3]]}`: false, `["long",[1,2,3]]`: false,
		`["\",,,"]`: true, `["\\",2,3]`: false, `]]"\`: true, strings.Repeat("[", maxJSONDepth+1): false,
	} {
		if err := CheckLists([]byte(doc), map[string]int{"long": 3}, 2); (err == nil) != ok {
			t.Errorf("%s: %v", doc, err)
		}
	}
}
