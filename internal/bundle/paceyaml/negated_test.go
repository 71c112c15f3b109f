package paceyaml

import (
	"strings"
	"testing"
)

func TestANegatedSelectorIsRefusedAlsoInQuotes(t *testing.T) {
	for _, only := range []string{`'! role=db'`, `['! role=db']`, `'role=web !web1'`} {
		_, err := ReadList([]byte("files:\n- {from: a, to: /a, only: " + only + "}"))
		if err == nil || !strings.HasPrefix(err.Error(), "line 2: ") {
			t.Errorf("%s: got %v", only, err)
		}
	}
}
