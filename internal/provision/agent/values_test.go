package agent

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
)

func (m *machine) values(request api.ValuesRequest) api.StoredAnswer {
	return must(m.Values(m.t.Context(), request))
}

func TestValuesAreIntactAndFromThisFleet(t *testing.T) {
	m, b := setup(t), body("a")
	hasNone := func() {
		t.Helper()
		answer := m.values(api.ValuesRequest{All: true})
		equal(t, answer.Missing != "" && answer.Digest == "" && len(answer.Files) == 0, true)
	}
	hasNone()

	b.Certificate, b.Key = newPair()
	b.CA, b.ServerClaims, b.OPAPolicies["a.rego"] = b.Certificate, []byte(`{"a":1}`), "policy"
	m.install(b)
	for all, count := range map[bool]int{false: 1, true: 7} {
		files := m.values(api.ValuesRequest{All: all}).Files
		equal(t, len(files), count)
		equal(t, must(CheckValues(files, all))["a"], "a")
	}

	m.join("second")
	hasNone()
	m.install(b)
	equal(t, os.WriteFile(m.store.path(currentKeyFile), nil, 0o600), nil)
	hasNone()
}

func TestValuesWaitForAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := setup(t)
		var seen string
		waited := func() time.Duration {
			start := time.Now()
			seen = m.values(api.ValuesRequest{Unless: &seen}).Digest
			return time.Since(start)
		}
		for _, text := range []string{"a", "b"} {
			equal(t, waited(), valuesWait)
			time.AfterFunc(time.Second, func() { m.install(body(text)) })
			equal(t, waited(), time.Second)
			synctest.Wait()
			equal(t, seen, m.Status().ConfigDigest)
		}

		m.install(body("between two requests"))
		equal(t, waited(), 0)
	})
}
