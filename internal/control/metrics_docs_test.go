package control

import (
	"fmt"
	"slices"
	"strings"
)

// metricsMarkdown is docs/metrics.md.
func metricsMarkdown() string {
	var b strings.Builder
	b.WriteString("# Metrics\n\nWritten from the registry's table by `make docs`; a test fails where the two differ.\n\n" +
		"Prometheus text on `/metrics` of `--admin-listen`. Every series is there from the start, at zero. Beside these stand the Go runtime's (`go_…`) and the process's (`process_…`).\n\n" +
		"| Series | Type | Labels | What it counts |\n|---|---|---|---|\n")
	rows := slices.Clone(Series)
	slices.SortFunc(rows, func(a, b SeriesRow) int { return strings.Compare(a.Name, b.Name) })
	for _, r := range rows {
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", r.Name, r.Kind, labelsText(r), r.Help)
	}
	return b.String()
}

// labelsText shows one label with its values, and several by their names.
func labelsText(r SeriesRow) string {
	switch len(r.Labels) {
	case 0:
		return ""
	case 1:
		var v []string
		for _, t := range r.Values {
			v = append(v, "`"+t[0]+"`")
		}
		return "`" + r.Labels[0] + "`: " + strings.Join(v, ", ")
	}
	return "`" + strings.Join(r.Labels, "`, `") + "`"
}
