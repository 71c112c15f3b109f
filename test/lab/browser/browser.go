//go:build e2e

// Package browser drives Chromium on a host of the lab.
package browser

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"pace-node/test/lab"
)

// Tab is the only tab of a browser.
type Tab struct {
	t        *testing.T
	ctx      context.Context
	expected []string

	mu         sync.Mutex
	complaints []string
}

// New starts Chromium on a host, where evil.example resolves to loopback.
// Unexpected console errors, such as violations of the content security policy, fail the test.
func New(t *testing.T, host *lab.Host) *Tab {
	t.Helper()
	options := append(slices.Clone(chromedp.DefaultExecAllocatorOptions[:]),
		chromedp.ExecPath("chromium"),
		chromedp.NoSandbox, // required as root
		chromedp.DisableGPU,
		chromedp.StartTimeout(lab.Timeout), // Many browsers start at once, and with a low priority.
		chromedp.WindowSize(1280, 900),
		chromedp.Flag("disable-lcd-text", true), // smaller screenshots
		chromedp.Flag("font-render-hinting", "none"),
		chromedp.Flag("disable-component-update", true),
		chromedp.Flag("disable-features", "Translate,AutofillServerCommunication,MediaRouter,OptimizationHints"),
		chromedp.Flag("hide-scrollbars", true),
		chromedp.Flag("host-resolver-rules", "MAP evil.example 127.0.0.1"),
		chromedp.Flag("no-proxy-server", true),
		chromedp.ModifyCmdFunc(func(cmd *exec.Cmd) {
			// Without nice, several browsers can starve the voters of processor time, and cause an election.
			enter := lab.Command("nice", "nsenter", "--net", "--target", strconv.Itoa(host.Thread), cmd.Path)
			cmd.Path, cmd.Args = enter.Path, append(enter.Args, cmd.Args[1:]...)
		}))
	allocator, exit := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(exit)
	ctx, closeTab := chromedp.NewContext(allocator)
	t.Cleanup(closeTab)
	lab.Check(t, chromedp.Do(ctx))

	b := &Tab{t: t, ctx: ctx}
	b.watchConsole()
	return b
}

func (b *Tab) watchConsole() {
	messages := chromedp.Console(b.ctx)
	go func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			switch m.Type {
			case chromedp.ConsoleError, chromedp.ConsoleWarning, chromedp.ConsoleException:
				b.mu.Lock()
				b.complaints = append(b.complaints, fmt.Sprintf("%s: %s (%s:%d)", m.Type, m.Text, m.URL, m.Line))
				b.mu.Unlock()
			}
		}
	}()

	b.t.Cleanup(func() {
		for _, complaint := range b.Complaints() {
			if !slices.ContainsFunc(b.expected, func(text string) bool { return strings.Contains(complaint, text) }) {
				b.t.Errorf("browser console: %s", complaint)
			}
		}
	})
}

// Complaints returns the console's warnings and errors so far.
func (b *Tab) Complaints() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.complaints)
}

// Expects allows complaints that contain the text.
func (b *Tab) Expects(text string) { b.expected = append(b.expected, text) }

// Open navigates, and waits until the page is loaded.
func (b *Tab) Open(url string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, lab.Timeout)
	defer cancel()
	if err := chromedp.Do(ctx, chromedp.Navigate(url)); err != nil {
		b.t.Fatalf("open %s: %v", url, err)
	}
}

// Try evaluates an expression in the page.
func Try[T any](b *Tab, js string) (T, error) {
	ctx, cancel := context.WithTimeout(b.ctx, lab.Timeout)
	defer cancel()
	return chromedp.Run(ctx, chromedp.Evaluate[T](js, chromedp.EvalAwaitPromise))
}

// Eval evaluates an expression in the page, which must succeed.
func Eval[T any](b *Tab, js string) T {
	b.t.Helper()
	v, err := Try[T](b, js)
	if err != nil {
		b.t.Fatalf("%s: %v", js, err)
	}
	return v
}

// Waits until an expression is true in the page. On a timeout, it prints the page's text.
func (b *Tab) Waits(what, js string) {
	b.t.Helper()
	lab.Until(b.t, "the page shows "+what, func() (bool, any) {
		ok, err := Try[bool](b, "Boolean("+js+")")
		if ok && err == nil {
			return true, ""
		}
		text, _ := Try[string](b, "document.body.innerText")
		return false, fmt.Sprintf("%v; it shows:\n%s", err, text)
	})
}

// Press sends keys to whatever has the focus.
func (b *Tab) Press(keys string) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, chromedp.KeyEvent(keys)); err != nil {
		b.t.Fatal(err)
	}
}

// Fill gives an input or a menu a value, as pasting or choosing does.
func (b *Tab) Fill(selector, value string) {
	b.t.Helper()
	b.Shows(selector)
	const fill = "Object.assign(document.querySelector(%s), {value: %s}).dispatchEvent(new Event('input'))"
	Eval[bool](b, fmt.Sprintf(fill, quoted(selector), quoted(value)))
}

// Activate presses Tab until the selector has the focus, then Enter.
func (b *Tab) Activate(selector string) {
	b.t.Helper()
	b.Counts("[data-busy=true]", 0) // The page makes one change at a time.
	b.Shows(selector)
	for range 50 {
		if Eval[bool](b, "document.activeElement.matches("+quoted(selector)+")") {
			b.Press(kb.Enter)
			return
		}
		b.Press(kb.Tab)
	}
	b.t.Fatalf("Tab never reaches %s", selector)
}

// Counts waits until the selector matches exactly n elements.
func (b *Tab) Counts(selector string, n int) {
	b.t.Helper()
	condition := fmt.Sprintf("document.querySelectorAll(%s).length === %d", quoted(selector), n)
	b.Waits(condition, condition)
}

// Click clicks with the mouse. It retries if the page moved and the click missed.
func (b *Tab) Click(on chromedp.CSS) {
	b.t.Helper()
	b.Waits(string(on), fmt.Sprintf("document.querySelector(%s)", quoted(string(on))))
	watch := fmt.Sprintf(`window.hit = false;
		!addEventListener('click', (e) => { hit = !!e.target.closest(%s); }, {capture: true, once: true})`,
		quoted(string(on)))
	lab.Until(b.t, "a click on "+string(on), func() (bool, any) {
		if _, err := Try[bool](b, watch); err != nil {
			return false, err.Error()
		}
		ctx, cancel := context.WithTimeout(b.ctx, lab.Timeout/4)
		defer cancel()
		if err := chromedp.Do(ctx, chromedp.Click(on, chromedp.NodeVisible)); err != nil {
			return false, err.Error()
		}
		hit, err := Try[bool](b, "hit")
		return hit && err == nil, fmt.Sprintf("the click missed (%v)", err)
	})
}

func quoted(s string) string {
	b, _ := json.Marshal(s)
	return string(b)
}

// Shows waits until a part of the page has all words in it.
func (b *Tab) Shows(part string, words ...string) {
	b.t.Helper()
	list, _ := json.Marshal(append(words, "")) // without words, the part must still exist
	b.Waits(fmt.Sprintf("%q in %s", words, part),
		fmt.Sprintf("%s.every((w) => document.querySelector(%s).textContent.includes(w))", list, quoted(part)))
}
