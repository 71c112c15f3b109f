package limit

import (
	"regexp"
	"sync"
)

// Pattern compiles a regular expression when it is first used. One with a count, such as {0,62}, takes about 50 kB.
// Most nodes never need it, and should not pay for it at each start.
func Pattern(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}
