package ui

import (
	"unicode"

	"golang.org/x/text/width"

	"pace-node/internal/util/display"
)

// Width returns how many columns of a terminal the string takes after escaping.
func (s Styled) Width() (columns int) {
	for _, r := range display.Sentence(s.Text) {
		switch kind := width.LookupRune(r).Kind(); {
		case unicode.In(r, unicode.Mn, unicode.Me): // A combining mark, such as an accent, shares its letter's column.
		case unicode.Is(unicode.Cf, r): // a joiner
		case kind == width.EastAsianWide || kind == width.EastAsianFullwidth:
			columns += 2
		default:
			columns++
		}
	}
	return columns
}
