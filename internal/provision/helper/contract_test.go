package helper

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"pace-node/test/textforms"
)

const goodAnswer = `{"configuration":{"password":"SECRET"}}`

func reasonOf(err error) string {
	if failure, ok := errors.AsType[*Error](err); ok {
		return failure.Reason
	}
	return ""
}

func TestParseAnswer(t *testing.T) {
	for _, c := range []struct{ text, reason string }{
		{goodAnswer, ""},
		{"\ufeff" + goodAnswer, ""},
		{textforms.UTF16(goodAnswer + "\r\n"), ""},
		{"{\x00}\x00", reasonOutput},
		{" \n" + goodAnswer + "\n\n", ""},
		{`{"configuration":{"a":"b"},"unknown":[1,2,{}],"certificate":null,"ssldir":"/anything"}`, ""},
		{`{"defer":true}`, ""},
		{`{"defer":true,"cert":"SECRET","files":{}}`, ""},
		{`{"configuration":{"a":"b"},"cert":"SECRET","certificate":"none","files":3,"pace":{"files":{}}}`, ""},
		{`{"configuration":{"a":"b"},"cert":"SECRET","certificate":null}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"files":{"a":{"text":"SECRET"}},"pace":{}}`, reasonInvalid},
		{`{"defer":true,"ca":"-----BEGIN ENCRYPTED PRIVATE KEY-----SECRET"}`, reasonInvalid},
		{`{"configuration":{"a":"` + "p\xe4ss" + `"}}`, reasonOutput},
		{`{"shutdown":true,"msg":"x"}`, ""},
		{``, reasonOutput},
		{" \n\t", reasonOutput},
		{"connecting...\n" + goodAnswer, reasonOutput},
		{"password=SECRET", reasonOutput},
		{`{"key":"SECRET",}`, reasonOutput},
		{goodAnswer + goodAnswer, reasonOutput},
		{goodAnswer + "\n" + `{"a"`, reasonOutput},
		{goodAnswer + "done", reasonOutput},
		{`{"configuration":`, reasonOutput},
		{"\x00\xff", reasonOutput},
		{`[]`, reasonInvalid},
		{`null`, reasonInvalid},
		{`"text"`, reasonInvalid},
		{`{}`, reasonInvalid},
		{`{"configuration":{}}`, reasonInvalid},
		{`{"configuration":null}`, reasonInvalid},
		{`{"defer":false}`, reasonInvalid},
		{`{"configuration":{"a":1}}`, reasonInvalid},
		{`{"configuration":{"a":null}}`, reasonInvalid},
		{`{"configuration":["a"]}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"defer":"yes"}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"shutdown":1}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"msg":{}}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"certificate":7}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"ca":7}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"key":["SECRET"]}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"ssldir":7}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"upgrade":"2.0; reboot"}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"action_policies":{"a":{}}}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"opa_policies":"x"}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"server_claims":"x"}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"pace":7}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"pace":{"retry_after":"soon"}}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"pace":{"retry_after":-1}}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"pace":{"files":{"a":"b"}}}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"pace":{"files":{"a":{"text":"b","mode":420}}}}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"pace":{"files":{"a":{"mode":"0644"}}}}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"pace":{"retry_after":90,"files":{"a":{"text":"b","mode":"0640"}}}}`, ""},

		// No character is replaced.
		{`{"configuration":{"a":"SECRET\udcfc\udcdfe"}}`, reasonOutput},
		{`{"configuration":{"a":"\udcfc"},"configuration":{"b":"y"}}`, reasonOutput},
		{`{"configuration":{"a":"3"},"debug":"\udcfc"}`, ""},
		{`{"defer":true,"msg":"cut \ud83d"}`, ""},
		{`{"configuration":{"a\ud83d":"b"}}`, reasonOutput},
		{`{"configuration":{"a":"b"},"pace":{"files":{"a":{"text":"SECRET\ud83d"}}}}`, reasonOutput},
		{"\ufeff" + `{"configuration":{"a":"` + "p\xe4ss" + `"}}`, reasonOutput},
		{strings.Replace(textforms.UTF16(goodAnswer), "S\x00", "\xfc\xdc", 1), reasonOutput},
		{`{"configuration":{"a":"\ud83d\ude00 \ufffd \\udcfc"}}`, ""},
		{textforms.UTF16(`{"configuration":{"a":"` + "\U0001f600 \ufffd" + `"}}`), ""},
		{"\xfe\xff\x00{\x00}", reasonInvalid}, // It is read, and lacks a configuration.

		// Only our own part has no unknown keys.
		{`{"configuration":{"a":"b"},"pace.files":{"a":{"text":"SECRET"}}}`, reasonInvalid},
		{`{"defer":true,"Pace.retry_after":90}`, reasonInvalid},
		{`{"defer":true,"pace":{"retry-after":90}}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"pace":{"file":{"a":{"text":"SECRET"}}}}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"pace":{"file":{}},"pace":{"files":{}}}`, reasonInvalid},
		{`{"configuration":{"a":"b"},"pace":{"files":{"a":{"text":"b","owner":"SECRET"}}}}`, reasonInvalid},
		{`{"configuration":{"pace.files":"b"},"pacemaker.a":1,"other":{"pace":{"a":1}},"pace":null}`, ""},
		{`{"Configuration":{"a":"b","a":"c"},"Pace":{"Retry_After":9,"Files":{"a":{"Text":"b","MODE":"0640"}}}}`, ""},
	} {
		_, err := parseAnswer([]byte(c.text))
		if reasonOf(err) != c.reason || strings.Contains(fmt.Sprint(err), "SECRET") {
			t.Errorf("%q: got %v, want reason %q", c.text, err, c.reason)
		}
	}
}

func TestWrongTypeNamesTheKeyButNotTheValue(t *testing.T) {
	for _, text := range []string{
		`{"configuration":{"a":"b","port":8080}}`,
		`{"configuration":{"port":["8080"]}}`,
		`{"configuration":{"a":"b"},"opa_policies":{"port":true}}`,
		`{"configuration":{"a":"b"},"pace":{"files":{"port":"8080"}}}`,
		`{"configuration":{"a":"b"},"pace":{"files":{"port":{"text":8080}}}}`,
		`{"configuration":{"a":"b"},"pace":{"files":{"port":{"text":"8080","mode":420}}}}`,
	} {
		_, err := parseAnswer([]byte(text))
		if got := fmt.Sprint(err); !strings.Contains(got, `"port"`) || strings.Contains(got, "8080") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func FuzzParseAnswer(f *testing.F) {
	f.Add([]byte(goodAnswer))
	f.Add([]byte(`{"defer":true,"server_claims":{},"pace":{"retry_after":1e99,"files":{"a":{"text":"b"}}}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		a, err := parseAnswer(text)
		if err != nil {
			return
		}
		if _, err := json.Marshal(a.Body()); err != nil || a.RetryAfter() < 0 {
			t.Errorf("unusable answer %+v", a)
		}
	})
}
