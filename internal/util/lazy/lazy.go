// Package lazy delays work that most nodes never need.
package lazy

import (
	"regexp"
	"sync"
)

// Regexp returns a function that compiles a regular expression at its first call.
// This saves memory on nodes that never use the expression. One with a count, such as {0,62}, takes about 50 kB.
func Regexp(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}
