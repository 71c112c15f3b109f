// Package doctor turns facts about a machine into findings, each with a verdict and a fix.
//
// It is pure: package machine collects the facts. What a running node observes arrives as conditions.
package doctor

import (
	"cmp"
	"slices"
)

// Verdict is the result of a check.
type Verdict uint8

// Verdicts, from the best to the worst.
const (
	OK      Verdict = iota
	Unknown         // the check could not run
	Notice          // worth knowing
	Warning         // may cause trouble
	Problem         // broken
)

// String returns the verdict's name in reports.
func (v Verdict) String() string {
	return [...]string{"ok", "unknown", "notice", "warning", "problem"}[v]
}

// Verdicts lists all verdicts, from the best to the worst.
func Verdicts() []Verdict { return []Verdict{OK, Unknown, Notice, Warning, Problem} }

// Finding is one result of a check.
type Finding struct {
	Check   string
	Verdict Verdict
	Detail  string   // a sentence; text from other machines is not escaped
	Remedy  string   // a Linux command as a template for control.Command, or ""
	Args    []string // for the template
}

func found(v Verdict, detail, remedy string, args ...string) []Finding {
	return []Finding{{Verdict: v, Detail: detail, Remedy: remedy, Args: args}}
}

func passed(detail string) []Finding { return found(OK, detail, "") }

// Check is one health check of this machine.
type Check struct {
	Name, Looks string
	Run         func(f *Facts) []Finding // returns nothing if the check does not apply
	Conditions  []string                 // the node's conditions that belong to this check
}

// Examine runs all checks and adds the node's conditions. It returns the worst findings first.
func Examine(f *Facts) []Finding {
	var out []Finding
	for _, c := range Checks {
		findings := conditionsOf(f, c.Name)
		// A check adds to the node's conditions only what is worse.
		if own := c.Run(f); len(findings) == 0 || Worst(own) > Worst(findings) {
			findings = append(findings, own...)
		}
		for _, finding := range findings {
			finding.Check = c.Name
			out = append(out, finding)
		}
	}
	return worstFirst(out)
}

var severities = map[string]Verdict{"notice": Notice, "warning": Warning, "alert": Problem}

// conditionsOf returns the conditions of one check as findings. Conditions that no check lists belong to "fleet".
func conditionsOf(f *Facts, check string) (out []Finding) {
	if f.Node == nil {
		return nil
	}
	for _, c := range f.Node.Conditions {
		owner := "fleet"
		if i := slices.IndexFunc(Checks, func(k Check) bool { return slices.Contains(k.Conditions, c.ID) }); i >= 0 {
			owner = Checks[i].Name
		}
		if owner != check {
			continue
		}
		verdict := cmp.Or(severities[c.Severity], Unknown)
		switch {
		case c.ID == "nobody-heard":
			c.Remedy = "On the other machine: " + runDoctor
			c.Detail += ". Across a router, start the node with --fleet-seed=HOST"
		case c.Remedy == runDoctor, "sudo "+c.Remedy == runDoctor: // The person is running it already.
			c.Remedy = ""
		case slices.Contains([]string{"join-failing", "seed-failing", "state-dir-nearly-full"}, c.ID):
			verdict = Problem
		}
		out = append(out, found(verdict, c.Detail, c.Remedy)...)
	}
	return out
}

// Worst returns the worst verdict of the findings.
func Worst(all []Finding) Verdict {
	v := OK
	for _, f := range all {
		v = max(v, f.Verdict)
	}
	return v
}

func worstFirst(all []Finding) []Finding {
	slices.SortStableFunc(all, func(a, b Finding) int { return cmp.Compare(b.Verdict, a.Verdict) })
	return all
}
