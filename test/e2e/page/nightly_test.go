//go:build e2e && nightly

package page

import (
	"testing"

	"github.com/chromedp/chromedp/kb"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
	"pace-node/test/lab/browser"
)

func TestPageManagesMachinesByKeyboard(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	birch := lan.Host().Node("birch").Start()

	// Without the link, the page is read-only.
	b := browser.New(t, alder.Host)
	b.Open(pageAddress)
	b.Activate(compareKeys)
	b.Shows("#approve", "birch")
	b.Counts("[name=approve]", 0)
	b.Press(kb.Escape)
	b.Counts(compareKeys+":focus", 1)
	agrees(t, b, alder, "WARNING")

	link := dashboard(t, alder)
	b.Open(link)
	approves(b, birch)
	birch.Becomes("learner")
	alder.AwaitFleet("hears from birch", func(f lab.Fleet) bool { return f.Member("birch").Arrived })
	agrees(t, b, alder, "OK")
	if got := browser.Eval[string](b, "location.href + document.cookie"); got != pageAddress {
		t.Errorf("the address or a cookie keeps a secret: %s", got)
	}
	b.Press("/" + kb.Backspace + "bir") // chromedp types the shortcut even though the page consumes it
	b.Counts("tbody tr", 1)
	b.Activate(rowOf(birch.Status().ID))
	b.Activate("[name=promote]")
	b.Activate("[name=confirm]")
	birch.Becomes("voter")

	// A voter's page passes changes on to the leader.
	cedar := lan.Host().Node("cedar").Start()
	voter := browser.New(t, birch.Host)
	voter.Open(dashboard(t, birch))
	approves(voter, cedar)
	cedar.Becomes("learner")
	voter.Activate(rowOf(cedar.Status().ID))
	voter.Activate("[name=remove]")
	voter.Activate("[name=confirm]")
	voter.Counts("tbody tr", 2)

	b.Activate("[name=demote]")
	b.Activate("[name=confirm]")
	birch.Becomes("learner")
	voter.Shows("#view-only")

	// The page survives a restart. The session and the link do not.
	b.Expects("ERR_")
	b.Expects("503")
	b.Expects("401")
	alder.Stop()
	b.Shows("#lost")
	agrees(t, voter, birch, "CRITICAL")
	alder.Start()
	b.Shows("#view-only")
	b.Open(link)
	b.Shows("#refused")
}

func TestPageWarnsBeforeItRemovesAnEarlierStage(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	birch := lan.Host().Node("birch").Join(alder)
	key := bundletest.NewKey(t)
	alder.Run("trust", key.File+".pub")
	birch.Run("trust", key.File+".pub")
	site := t.TempDir()
	lab.Script(t, site+"/apply", "true")
	alder.Run("push", site, "--key="+key.File, "--order=birch", "--soak=0", "--yes")

	b := browser.New(t, alder.Host)
	b.Open(dashboard(t, alder))
	b.Activate(rowOf(birch.Status().ID))
	b.Activate("[name=remove]")
	b.Shows("#confirm .warn", "birch", "--skip")
	b.Activate("[name=confirm]")
	b.Counts("#confirm", 0)
}
