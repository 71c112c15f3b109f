package fleet

import (
	"cmp"
	"slices"
	"strings"

	"pace-node/internal/format/selector"
)

// Order says which machines of a push get a change first. All machines that it does not select are the last stage.
// So an empty Order has one stage.
type Order []Stage

// Stage is the machines that its selector matches, apart from those of earlier stages.
type Stage struct {
	Only Selector `json:"only"`
}

// StageOf returns the position of the first selector that matches m, or len(o) for the last stage.
func (o Order) StageOf(m *Member) int {
	for position, stage := range o {
		if stage.Only.Selects(m) {
			return position
		}
	}
	return len(o)
}

// StagesAfter returns how many stages follow that of m. Unlike StageOf, it can be compared between two orders.
func (o Order) StagesAfter(m *Member) int { return len(o) - o.StageOf(m) }

// Precedes reports whether a is in an earlier stage than b.
func (o Order) Precedes(a, b *Member) bool { return o.StageOf(a) < o.StageOf(b) }

// Equal reports whether two orders have the same selectors in the same places.
func (o Order) Equal(other Order) bool {
	return slices.EqualFunc(o, other, func(a, b Stage) bool { return slices.Equal(a.Only, b.Only) })
}

// Fits reports whether all selectors together are within the limits of one selector.
func (o Order) Fits() bool {
	var words []string
	for _, stage := range o {
		words = append(words, stage.Only...)
	}
	return selector.Fits(words)
}

func (o Order) check() *refusal {
	if !o.Fits() {
		return refuse("Assign a label to each stage's machines, and select that.",
			"a push's order has at most %d parts and %d bytes", selector.MaxWords, selector.MaxBytes)
	}

	var r *refusal
	for _, stage := range o {
		if len(stage.Only) == 0 {
			return refuse(hintBug, "a stage of the order is empty")
		}
		r = cmp.Or(r, stage.Only.check())
	}
	return r
}

// TurnOf sorts machines into the order in which they get a change: stage by stage, and in each the voters last.
func (o Order) TurnOf(m *Member) int {
	turn := -2 * o.StagesAfter(m)
	if m.Role != RoleLearner {
		turn++
	}
	return turn
}

// NameOfStage returns the selector of a stage as people write it, or "all others" for the last stage.
func (v *View) NameOfStage(o Order, stage int) string {
	if stage == len(o) {
		return "all others"
	}

	words := slices.Clone(o[stage].Only)
	for i, word := range words {
		if !selector.IsFilter(word) {
			words[i] = v.NameOf(word)
		}
	}
	return strings.Join(words, " ")
}
