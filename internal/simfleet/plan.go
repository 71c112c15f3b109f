package simfleet

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

// drawing is a story being drawn.
type drawing struct {
	*rand.Rand
	machines int
}

func (d *drawing) any() int { return d.IntN(d.machines) }

func (d *drawing) machine() (int, string) { return d.any(), "" }

// subject draws a machine and a "#n" argument, which Pick resolves to the subject of the command.
func (d *drawing) subject() (int, string) { return d.any(), "#" + strconv.Itoa(d.IntN(d.machines)) }

// group draws a machine and some others.
func (d *drawing) group() (int, string) {
	perm := d.Perm(d.machines)
	var names []string
	for _, n := range perm[1:min(len(perm), 1+d.IntN(d.machines))] {
		names = append(names, nameOf(n))
	}
	slices.Sort(names)
	return perm[0], strings.Join(names, " ")
}

func (d *drawing) loss() (int, string) { return 0, strconv.Itoa(10 * d.IntN(6)) }

func (d *drawing) window() (int, string) {
	return d.any(), d.between(time.Minute, 20*time.Minute).Truncate(time.Second).String()
}

func (d *drawing) setting() (int, string) {
	return d.any(), "enrollment.per-source=" + strconv.Itoa(1+d.IntN(9))
}

func (d *drawing) between(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(d.Int64N(int64(hi-lo)+1))
}

// Kind is what stories are drawn for.
type Kind struct {
	Least, Most int           // machines
	Span        time.Duration // until the calm
	Gap         time.Duration // between two steps, at most
}

// Draw makes a story of a seed. Each story leaves some acts out and favours others, so that rare things meet.
func Draw(seed uint64, k Kind) *Story {
	d := &drawing{Rand: rand.New(rand.NewPCG(seed, 1))}
	d.machines = k.Least + d.IntN(k.Most-k.Least+1)
	s := &Story{Seed: seed, Machines: d.machines, Span: k.Span}
	weights := make([]int, len(acts))
	for i, row := range acts {
		if row.act == ActBoot || row.act == ActHeal || d.IntN(4) != 0 {
			weights[i] = row.weight * (1 + d.IntN(4))
		}
	}
	together := d.IntN(d.machines + 1) // are powered on together, the others one by one
	for n := range d.machines {
		at := d.between(0, 2*time.Second)
		if n >= together {
			at = d.between(0, k.Span/2)
		}
		s.Steps = append(s.Steps, Step{At: at, Act: ActBoot, Who: n})
	}
	gap := d.between(k.Gap/10, k.Gap)
	for at := d.between(0, 2*gap); at < k.Span; at += d.between(0, 2*gap) {
		row := &acts[d.pick(weights)]
		who, arg := row.draw(d)
		s.Steps = append(s.Steps, Step{At: at, Act: row.act, Who: who, Arg: arg})
	}
	for i := range s.Steps {
		s.Steps[i].At = s.Steps[i].At.Truncate(time.Millisecond)
	}
	slices.SortStableFunc(s.Steps, func(a, b Step) int { return int(a.At - b.At) })
	return s
}

func (d *drawing) pick(weights []int) int {
	total := 0
	for _, w := range weights {
		total += w
	}
	n := d.IntN(total)
	for i, w := range weights {
		if n -= w; n < 0 {
			return i
		}
	}
	return 0
}
