//go:build e2e

package e2e

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// Window widths in CSS pixels.
const phone, tablet, desktop = 360, 900, 1440

// look sets the window's width and the colours that the person prefers.
func (b *tab) look(width int64, scheme string) {
	b.t.Helper()
	var options []chromedp.EmulateViewportOption
	height := int64(900)
	if width == phone {
		options, height = []chromedp.EmulateViewportOption{chromedp.EmulateMobile, chromedp.EmulateTouch}, 780
	}
	if err := chromedp.Do(b.ctx, chromedp.EmulateViewport(width, height, options...)); err != nil {
		b.t.Fatal(err)
	}
	media := []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: media})
	if err != nil {
		b.t.Fatal(err)
	}
}

// fits reports what is wider than the window.
func (b *tab) fits(what string) {
	b.t.Helper()
	type box struct {
		Width, Page int
		Out         []string
	}
	got := eval[box](b, `(() => {
		const width = document.documentElement.clientWidth, out = [];
		for (const e of document.querySelectorAll('body *')) {
			const r = e.getBoundingClientRect();
			if (r.width && r.right > width + 1 && out.length < 5) out.push(e.outerHTML.slice(0, 80));
		}
		return {Width: width, Page: document.documentElement.scrollWidth, Out: out};
	})()`)
	if got.Page > got.Width || len(got.Out) > 0 {
		b.t.Errorf("%s: the page is %d pixels wide in a window of %d: %q", what, got.Page, got.Width, got.Out)
	}
}

// axe fails the test for every accessibility violation that axe-core finds.
func (b *tab) axe(what string) {
	b.t.Helper()
	if !eval[bool](b, "typeof axe === 'object'") {
		path := filepath.Join("..", "..", "build", "axe", "axe.min.js")
		source, err := os.ReadFile(path)
		if err != nil {
			b.t.Fatalf("%v: make build/axe/axe.min.js fetches it", err)
		}
		eval[chromedp.Void](b, string(source))
	}
	type finding struct {
		ID, Impact, Help string
		Nodes            []struct{ HTML, FailureSummary string }
	}
	found := eval[[]finding](b, "axe.run(document, {resultTypes: ['violations']}).then((r) => r.violations)")
	for _, f := range found {
		text := fmt.Sprintf("%s: axe: %s (%s): %s", what, f.ID, f.Impact, f.Help)
		for _, n := range f.Nodes {
			text += "\n    " + n.HTML + "\n    " + n.FailureSummary
		}
		b.t.Error(text)
	}
}

// press sends keys to whatever has the focus.
func (b *tab) press(keys string) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, chromedp.KeyEvent(keys)); err != nil {
		b.t.Fatal(err)
	}
}

// activate presses Tab until the selector has the focus, then Enter.
func (b *tab) activate(selector string) {
	b.t.Helper()
	b.counts("[data-busy=true]", 0) // The page makes one change at a time.
	b.shows(selector)
	for range 50 {
		if eval[bool](b, "document.activeElement.matches("+quoted(selector)+")") {
			b.press(kb.Enter)
			return
		}
		b.press(kb.Tab)
	}
	b.t.Fatalf("Tab never reaches %s", selector)
}

// counts waits until the selector matches exactly n elements.
func (b *tab) counts(selector string, n int) {
	b.t.Helper()
	condition := fmt.Sprintf("document.querySelectorAll(%s).length === %d", quoted(selector), n)
	b.waits(condition, condition)
}

// click clicks with the mouse. It retries if the page moved and the click missed.
func (b *tab) click(on chromedp.CSS) {
	b.t.Helper()
	b.waits(string(on), fmt.Sprintf("document.querySelector(%s)", quoted(string(on))))
	watch := fmt.Sprintf(`window.hit = false;
		!addEventListener('click', (e) => { hit = !!e.target.closest(%s); }, {capture: true, once: true})`,
		quoted(string(on)))
	until(b.t, "a click on "+string(on), func() (bool, string) {
		if _, err := try[bool](b, watch); err != nil {
			return false, err.Error()
		}
		ctx, cancel := context.WithTimeout(b.ctx, patience/4)
		defer cancel()
		if err := chromedp.Do(ctx, chromedp.Click(on, chromedp.NodeVisible)); err != nil {
			return false, err.Error()
		}
		hit, err := try[bool](b, "hit")
		return hit && err == nil, fmt.Sprintf("it came to something else (%v)", err)
	})
}

func quoted(s string) string {
	b, _ := json.Marshal(s)
	return string(b)
}

// shows waits until a part of the page has all words in it.
func (b *tab) shows(part string, words ...string) {
	b.t.Helper()
	list, _ := json.Marshal(append(words, "")) // without words, the part must still exist
	b.waits(fmt.Sprintf("%q in %s", words, part),
		fmt.Sprintf("%s.every((w) => document.querySelector(%s).textContent.includes(w))", list, quoted(part)))
}

// screenshot saves the window in the folder PACE_SCREENSHOTS, if that is set.
func (b *tab) screenshot(name string) {
	b.t.Helper()
	folder := os.Getenv("PACE_SCREENSHOTS")
	if folder == "" {
		return
	}
	// On a narrow page the machines start below the window.
	if width := eval[int64](b, "document.querySelector('dialog') ? 0 : innerWidth"); width == phone || width == tablet {
		if err := chromedp.Do(b.ctx, chromedp.EmulateViewport(width, 1400-width/3)); err != nil {
			b.t.Fatal(err)
		}
	}
	shot, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err == nil && !eval[bool](b, "!!document.querySelector('dialog')") { // A palette would band its shadow.
		shot, err = fewerColours(shot)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(folder, name+".png"), shot, 0o644)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

// fewerColours shrinks a PNG by giving it a palette.
func fewerColours(in []byte) ([]byte, error) {
	whole, err := png.Decode(bytes.NewReader(in))
	if err != nil {
		return nil, err
	}
	count := map[color.RGBA]int{}
	area := whole.Bounds()
	at := func(x, y int) color.RGBA { return color.RGBAModel.Convert(whole.At(x, y)).(color.RGBA) }
	for y := area.Min.Y; y < area.Max.Y; y++ {
		for x := area.Min.X; x < area.Max.X; x++ {
			count[at(x, y)]++
		}
	}
	most := slices.SortedFunc(maps.Keys(count), func(a, b color.RGBA) int {
		return cmp.Or(count[b]-count[a], int(a.R)-int(b.R), int(a.G)-int(b.G), int(a.B)-int(b.B))
	})
	var palette color.Palette
	taken := map[[3]uint8]bool{}
	for i, c := range most {
		// After the main colours, keep one per shade. Otherwise the greys of text crowd out small icons.
		if shade := [3]uint8{c.R / 24, c.G / 24, c.B / 24}; len(palette) < 256 && (i < 16 || !taken[shade]) {
			palette, taken[shade] = append(palette, c), true
		}
	}
	nearest := map[color.RGBA]uint8{}
	for c := range count {
		nearest[c] = uint8(palette.Index(c))
	}
	small := image.NewPaletted(area, palette)
	for y := area.Min.Y; y < area.Max.Y; y++ {
		for x := area.Min.X; x < area.Max.X; x++ {
			small.SetColorIndex(x, y, nearest[at(x, y)])
		}
	}
	var out bytes.Buffer
	err = (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&out, small)
	return out.Bytes(), err
}
