package macpkg

import (
	"fmt"
	"regexp"
	"strconv"
)

// described matches the output of git describe: a tag, an optional prerelease, and optional later commits.
var described = regexp.MustCompile(`^v?(\d{1,4})\.(\d{1,4})\.(\d{1,4})` +
	`(?:[-~](alpha|beta|rc)\.?(\d{1,3}))?(?:-(\d{1,6})-g[0-9a-f]{4,40})?(?:-dirty)?$`)

// untagged matches the output of git describe --always without a tag.
var untagged = regexp.MustCompile(`^[0-9a-f]{4,40}(?:-dirty)?$`)

// stages maps each prerelease stage to the base of the version's fourth number.
var stages = []struct {
	word string
	from int
}{
	{"alpha", 0}, {"beta", 200}, {"rc", 400}, {"", 1000},
}

const maxStage = 199 // the highest number of a stage

// Version converts the output of git describe. macOS, MDM systems and Munki compare only numbers.
// So the fourth number encodes the prerelease, and the fifth counts commits:
//
//	1.2.3-beta2        1.2.3.202
//	1.2.3-rc1          1.2.3.401
//	1.2.3-rc1-5-gabcd  1.2.3.401.5
//	1.2.3              1.2.3.1000
//	1.2.3-5-gabcd      1.2.3.1000.5
//	abcd (no tag)      0.0.0.0       before every other
func Version(describe string) (string, error) {
	if untagged.MatchString(describe) {
		return "0.0.0.0", nil
	}
	m := described.FindStringSubmatch(describe)
	if m == nil {
		return "", fmt.Errorf("%w: invalid version %q; use a form like 1.2.3 or 1.2.3-rc1", ErrPlan, describe)
	}
	number := func(s string) int {
		n, _ := strconv.Atoi(s) // validated by the pattern
		return n
	}
	fourth := 0
	for _, s := range stages {
		if s.word == m[4] {
			fourth = s.from + number(m[5])
		}
	}
	if m[4] != "" && number(m[5]) > maxStage {
		return "", fmt.Errorf("%w: %q has %s number %s; the limit is %d", ErrPlan, describe, m[4], m[5], maxStage)
	}
	v := fmt.Sprintf("%d.%d.%d.%d", number(m[1]), number(m[2]), number(m[3]), fourth)
	if m[6] != "" {
		v += fmt.Sprintf(".%d", number(m[6]))
	}
	return v, nil
}
