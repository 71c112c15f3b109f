//go:build e2e

package page

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
	"pace-node/test/lab/browser"
)

func TestPageShowsOutputOnlyToAdministrators(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	birch := lan.Host().Node("birch").Join(alder)
	cedar := lan.Host().Node("cedar").Join(alder)
	key := bundletest.NewKey(t)
	birch.Run("trust", key.File+".pub")

	const private = "<img> the real error"
	site := t.TempDir()
	lab.Script(t, site+"/apply", "echo '"+private+"'; seq -f 'Unpacking file %g' 3000; exit 100")
	lab.Script(t, site+"/undo", `printf 'removed \033[31mnginx\n'`)
	_, err := alder.Try("push", site, "--key="+key.File, "--canary=birch", "--soak=0")
	lab.Contains(t, fmt.Sprint(err), "Unpacking file 3000")

	id := birch.Status().ID
	hides := func(b *browser.Tab) {
		t.Helper()
		b.Shows("#output")
		b.Counts("#output pre", 0)
	}

	// Without the link, neither the page nor its requests have the output.
	b := browser.New(t, alder.Host)
	b.Open(pageAddress)
	b.Activate(rowOf(id))
	hides(b)
	if status, body := alder.Host.Get(pageAddress + "api/output?id=" + id); status != http.StatusUnauthorized {
		t.Errorf("without a session: status %d: %.200s", status, body)
	}
	b.Shows("#panel .problem", "status 100")
	for _, path := range []string{"api/state", "healthz", "readyz", "metrics"} {
		if _, body := alder.Host.Get(pageAddress + path); strings.Contains(body, "Unpacking") {
			t.Errorf("/%s has a line of the output", path)
		}
	}

	b.Open(dashboard(t, alder))
	b.Shows("[name=sign-out]")
	b.Activate(rowOf(id))
	b.Shows("#output", private, "Unpacking file 1\n", "Unpacking file 3000\n", `removed \x1b[31mnginx`)
	b.Shows("#journal", "push #1", "status 100")
	b.Counts("img", 0)
	b.Screenshot("output")
	b.Fits("a machine's output")
	b.Axe("a machine's output")

	// A learner's administrator reads that machine's output, and no other.
	own := browser.New(t, birch.Host)
	own.Open(dashboard(t, birch))
	own.Waits("a session", "sessionStorage.token")
	own.Activate(rowOf(id))
	own.Shows("#output", private)

	other := browser.New(t, cedar.Host)
	other.Open(dashboard(t, cedar))
	other.Waits("a session", "sessionStorage.token")
	other.Activate(rowOf(id))
	hides(other)
}
