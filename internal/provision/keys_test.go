package provision

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"pace-node/internal/wire"
)

// answerCases are the keys of a helper's answer as its page has them: a good value, what is read of it, and a bad value with
// what the refusal says that the key must be.
var answerCases = []struct {
	key, good string
	want      Answer
	bad, must string
}{
	{"defer", `true`, Answer{Defer: true}, `1`, "true or false"},
	{"shutdown", `true`, Answer{Shutdown: true}, `"yes"`, "true or false"},
	{"msg", `"m"`, Answer{Msg: "m"}, `1`, "a string"},
	{"configuration", `{"a":"b"}`, Answer{Configuration: map[string]string{"a": "b"}}, `{"a":1}`, "an object whose values are all strings"},
	{"certificate", `"c"`, Answer{Certificate: "c"}, `{}`, "a string"},
	{"ca", `"c"`, Answer{CA: "c"}, `[]`, "a string"},
	{"key", `"k"`, Answer{Key: "k"}, `true`, "a string"},
	{"ssldir", `"s"`, Answer{SSLDir: "s"}, `1`, "a string"},
	{"action_policies", `{"a":"b"}`, Answer{ActionPolicies: map[string]string{"a": "b"}}, `{"a":null}`, "an object whose values are all strings"},
	{"opa_policies", `{"a":"b"}`, Answer{OPAPolicies: map[string]string{"a": "b"}}, `"x"`, "an object whose values are all strings"},
	{"server_claims", `{"a":1}`, Answer{ServerClaims: json.RawMessage(`{"a":1}`)}, `[1]`, "an object"},
	{"upgrade", `"1.4.0"`, Answer{Upgrade: "1.4.0"}, `"../x"`, "a version, such as 1.4.0"},
	{"pace", `{}`, Answer{}, `1`, "an object"},
	{"pace.retry_after", `"15m"`, Answer{RetryAfter: 15 * time.Minute}, `-1`, `seconds above 0, or a duration as in "15m"`},
	{"pace.files", `{"a":{"text":"t","mode":"0644"}}`, Answer{Files: map[string]wire.WorkFile{"a": {Text: "t", Mode: "0644"}}}, `{"a":{"text":"t","mode":"9999"}}`,
		`an object from relative paths to {"text": a string, "mode": four octal digits as a string}`},
}

func answerWith(key, value string) []byte {
	if inner, ok := strings.CutPrefix(key, "pace."); ok {
		key, value = "pace", fmt.Sprintf(`{%q:%s}`, inner, value)
	}
	rest := ""
	if key != "configuration" {
		rest = `"configuration":{"x":"y"},`
	}
	return fmt.Appendf(nil, `{%s%q:%s}`, rest, key, value)
}

func checkAnswerKeys() error {
	for _, c := range answerCases {
		a, f := ParseAnswer(answerWith(c.key, c.good))
		if f != nil {
			return fmt.Errorf("%s: %v", c.key, f)
		}
		want := c.want
		if want.Configuration == nil {
			want.Configuration = map[string]string{"x": "y"}
		}
		if !reflect.DeepEqual(*a, want) {
			return fmt.Errorf("%s is read as %+v", c.key, *a)
		}
		a, f = ParseAnswer(answerWith(c.key, c.bad))
		if f == nil || !strings.HasSuffix(f.Error(), fmt.Sprintf("the key %q of its answer must be %s", c.key, c.must)) {
			return fmt.Errorf("%s as %s: %+v, %v", c.key, c.bad, a, f)
		}
	}
	return nil
}

func TestAnswerKeys(t *testing.T) {
	if err := checkAnswerKeys(); err != nil {
		t.Fatal(err)
	}
}
