package windows

import (
	"slices"
	"strconv"

	"pace-node/internal/util/lazy"
)

// versionForm matches a version from git describe, such as 1.2.3, 1.2.3-rc1 or 1.2.3-5-gabcd.
var versionForm = lazy.Regexp(`^v?(\d+)\.(\d+)\.(\d+)(?:[-~](alpha|beta|rc)\.?(\d+))?(?:-(\d+)-g)?`)

// isNewer reports whether version a is later than b. As in the msi, a build without a tag counts as 0.0.0.
func isNewer(a, b string) bool { return slices.Compare(versionNumbers(a), versionNumbers(b)) > 0 }

// versionNumbers returns the parts of a version as numbers, the most significant first.
func versionNumbers(version string) []int {
	match := versionForm().FindStringSubmatch(version)
	if match == nil {
		return versionNumbers("0.0.0")
	}

	parts := match[1:]
	numbers := make([]int, len(parts))
	for i, part := range parts {
		numbers[i], _ = strconv.Atoi(part) // A missing part is 0.
	}
	const stage = 3
	numbers[stage] = slices.Index([]string{"alpha", "beta", "rc", ""}, parts[stage])
	return numbers
}
