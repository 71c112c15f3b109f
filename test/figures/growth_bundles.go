//go:build linux

package main

import (
	"strings"
	"time"
)

// growthOfBundles lists what can grow in a bundle, or on one machine. In a pair, the first thing grows.
func growthOfBundles() []growth {
	const pushes = "dry-run push diff change"
	const renders = "render render-one dry-run"
	return []growth{
		bundleGrowth("files", 200, "render render-out render-one "+pushes+" rollback apply drift run-folder show "+
			"backup restore", func(n int) shape { return shape{files: n} }),
		bundleGrowth("folders", 150, "render-out "+pushes+" take-back", func(n int) shape { return shape{folders: n} }),
		bundleGrowth("depth", 6, "render-out "+pushes, func(n int) shape { return shape{files: 100, depth: n} }),
		bundleGrowth("entries", 200, "render "+pushes+" rollback", func(n int) shape { return shape{entries: n} }),
		bundleGrowth("templates", 150, "render "+pushes, func(n int) shape { return shape{templates: n} }),
		bundleGrowth("listed", 500, renders+" render-out push diff change",
			func(n int) shape { return shape{machines: n, templates: 3} }),
		bundleGrowth("values", 90, renders+" push diff change", func(n int) shape { return shape{values: n} }),
		bundleGrowth("held-secrets", 12, "push diff change run secret-set secret-list show debug backup restore",
			func(n int) shape { return shape{secrets: n} }),
		bundleGrowth("steps", 100, "push output diff change history",
			func(n int) shape { return shape{steps: n} }),
		bundleGrowth("lines", 550, "push diff change", func(n int) shape { return shape{lines: n} }),
		bundleGrowth("patterns", 50, "render dry-run", func(n int) shape { return shape{patterns: n, files: 2000} }),
		bundleGrowth("commits", 500, pushes+" rollback", func(n int) shape { return shape{commits: n} }),
		bundleGrowth("tracked", 150, pushes, func(n int) shape { return shape{commits: 2, files: n} }),
		bundleGrowth("history", 20, "push output change run history show debug",
			func(n int) shape { return shape{history: n, files: 100, steps: 40} }),
		bundleGrowth("actions", 2000, "render push", func(n int) shape { return shape{actions: n} }),
		bundleGrowth("large-files", 50, pushes+" rollback backup", func(n int) shape { return shape{largeFiles: n} }),
		bundleGrowth("links", 100, pushes+" take-back", func(n int) shape { return shape{links: n} }),
		bundleGrowth("ignored", 200, "dry-run", func(n int) shape { return shape{ignored: n, commits: 1} }),
		bundleGrowth("earlier-pushes", 4, "dry-run change rollback history backup",
			func(n int) shape { return shape{pushes: n, files: 50} }),
		bundleGrowth("secret-files", 100, "push diff secret-remove",
			func(n int) shape { return shape{secretFiles: n, secrets: n/50 + 1} }),
		bundleGrowth("failing", 40, "push revert", func(n int) shape { return shape{steps: n, files: 2 * n} }),
		bundleGrowth("arguments", 100, "run history", func(n int) shape { return shape{arguments: n} }),
		bundleGrowth("printed", 100_000, "push output run", func(n int) shape { return shape{printed: n} }),

		// Both things grow here, and the result only as fast as one of them.
		bundleGrowth("named-entries", 500, "render", func(n int) shape { return shape{machines: n, named: n} }),
		bundleGrowth("listed-values", 300, "render dry-run",
			func(n int) shape { return shape{machines: n, values: n / 4, templates: 1} }),
		bundleGrowth("templates-values", 200, "render push diff",
			func(n int) shape { return shape{templates: n, values: n / 4, machines: 1} }),
		bundleGrowth("files-secrets", 100, "push diff change",
			func(n int) shape { return shape{files: n, secrets: n / 20} }),
		bundleGrowth("taken-back", 150, "push move", func(n int) shape { return shape{files: n} }),

		// The commands do not use the thing that grows here, so a row should stay near 1.
		bundleGrowth("unused-values", 50, "render",
			func(n int) shape { return shape{values: n, machines: 300, loops: 1} }),
		bundleGrowth("unused-secrets", 2, "push diff change run",
			func(n int) shape { return shape{secrets: n, files: 500, steps: 20, printed: 500_000} }),
		bundleGrowth("secrets-steps", 10, "push", func(n int) shape { return shape{secrets: n, steps: 200} }),
	}
}

// bundleGrowth measures commands, in their order, on a fleet of one machine.
func bundleGrowth(name string, usual int, commands string, shapeOf func(size int) shape) growth {
	g := growth{name: name, usual: usual, commands: strings.Fields(commands)}
	g.measure = func(r *run, size int) map[string]time.Duration {
		s := r.newGrowingSite(shapeOf(size))
		cpu := map[string]time.Duration{}
		for _, command := range g.commands {
			cpu[command] = s.measure(command)
		}
		return cpu
	}
	return g
}
