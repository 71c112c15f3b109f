//go:build e2e

package page

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
	"pace-node/test/lab/browser"
)

// lacks waits until a part of the page does not have a text.
func lacks(b *browser.Tab, part, text string) {
	b.Waits("no "+text+" in "+part, fmt.Sprintf("!document.querySelector(%q).textContent.includes(%q)", part, text))
}

// looksRight checks the layout of the present view.
func looksRight(b *browser.Tab, name string) {
	b.Fits(name)
	b.Screenshot(name)
}

// The panel stays open throughout, on a phone.
func TestPanelFollowsAHelperInAFleetWithAPush(t *testing.T) {
	t.Parallel()
	gates, site, key := t.TempDir(), t.TempDir(), bundletest.NewKey(t)
	helper := lab.Script(t, gates+"/helper", "cd "+gates+`
[ -e broken ] && exit 3
[ -e busy ] && exec echo '{"defer":true,"msg":"no room yet"}'
echo '{"configuration":{"a":"b"}}'`)
	alder := lab.NewLAN(t).Host().Node("alder", "--provision-helper="+helper).Found()
	alder.Run("trust", key.File+".pub")
	lab.Script(t, site+"/apply", "echo all is well")
	alder.Run("push", site, "--key="+key.File, "--soak=0", "--yes")

	b := browser.New(t, alder.Host)
	b.Look(browser.Phone, "light")
	b.Open(dashboard(t, alder))
	b.Shows("#done")
	b.Shows("#rollout [name=pause]")
	looksRight(b, "done-phone")
	b.Activate(rowOf(alder.Status().ID))
	b.Shows("#output", "all is well")

	// After a repair of the helper, a button provisions the machine again.
	for _, trouble := range []struct{ gate, cause string }{{"broken", "exit code 3"}, {"busy", "no room yet"}} {
		alder.Host.Run("touch", gates+"/"+trouble.gate)
		alder.Run("apply", "alder", "--no-wait")
		b.Shows("#panel", trouble.cause)
		b.Shows("#panel .problem [name=reprovision]")
		lab.Contains(t, alder.Run("show", "alder"), " apply alder")
		looksRight(b, "helper-"+trouble.gate+"-phone")
		alder.Host.Run("rm", gates+"/"+trouble.gate)
		b.Activate("#panel [name=reprovision]")
		b.Shows("#panel dl", "up to date")
	}

	// The output and the history follow a failure, without a click.
	lab.Script(t, site+"/apply", "echo no package ngnix; exit 100")
	_, err := alder.Try("push", site, "--key="+key.File, "--soak=0", "--yes")
	lab.Contains(t, fmt.Sprint(err), "ngnix")
	b.Shows("#panel .problem", "status 100")
	b.Shows("#output", "push #2", "no package ngnix")
	b.Shows("#journal li", "push #2", "status 100")

	// The helper's answer is no success of the bundle.
	attempts := browser.Eval[string](b, "document.querySelector('#journal li b').textContent")
	b.Activate("#panel [name=reprovision]")
	b.Waits("another attempt", "document.querySelector('#journal li b').textContent !== '"+attempts+"'")
	b.Shows("#panel .problem", "status 100")
	b.Shows("#panel .activity", "values")
	lacks(b, "#panel .activity", "Applied")
	looksRight(b, "failed-phone")

	// A reason stays as it was typed. The page and pacectl have the same words for the state.
	const reason = "می\u200cخواهم 👩\u200d💻"
	b.Activate("[name=hold]")
	b.Shows("[name=reason]")
	browser.Eval[string](b, "document.querySelector('[name=reason]').value = '"+reason+"'")
	b.Activate("#confirm [name=confirm]")
	b.Shows("#held", reason)
	b.Counts("#panel [name=reprovision]", 0)
	state := browser.Eval[string](b, "document.querySelector('#panel dd').textContent")
	state, _, _ = strings.Cut(state, " for ") // The time passes.
	lab.Contains(t, alder.Run("show", "alder"), state)
	for _, command := range []string{"machines", "log"} {
		lab.Contains(t, alder.Run(command), reason)
	}
	looksRight(b, "held-phone")

	// The panel covers the header, so it must say itself that the node is gone.
	b.Expects("ERR_")
	b.Expects("503")
	alder.Stop()
	b.Shows("#panel .out-of-date")
	lacks(b, "#panel", "Online")
	b.Counts("#output pre", 0)
	looksRight(b, "lost-phone")
	b.Axe("a panel without a connection")
	alder.Start()
	b.Counts(".out-of-date", 0)
	b.Press(kb.Escape)
	b.Shows("#signed-out", "connection")
	looksRight(b, "signed-out-phone")
}
