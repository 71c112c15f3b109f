// Package callsite lets a test helper name what it has checked, by quoting the source of its call.
// "birch.Follows(alder) is false" says more than "check 2 is false".
package callsite

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
)

// Argument returns the source of one argument in the call of a test helper. fromEnd is 1 for the last argument.
// skip is 0 for the helper that calls Argument, 1 for the caller of that helper, and so on.
// If the source cannot be read, Argument returns the position of the call instead.
func Argument(skip, fromEnd int) string {
	var counters [2]uintptr
	frames := runtime.CallersFrames(counters[:runtime.Callers(skip+2, counters[:])])
	helper, _ := frames.Next()
	caller, _ := frames.Next()
	helperName := strings.TrimPrefix(path.Ext(strings.TrimSuffix(helper.Function, "[...]")), ".")

	source := readSource(caller.File)
	positions := token.NewFileSet()
	file, _ := parser.ParseFile(positions, "", source, 0) // After an error, the file is empty or partial.
	quote := func(node ast.Node) string {
		return source[positions.Position(node.Pos()).Offset:positions.Position(node.End()).Offset]
	}

	for node := range ast.Preorder(file) {
		call, isCall := node.(*ast.CallExpr)
		if !isCall || positions.Position(call.Lparen).Line != caller.Line {
			continue
		}
		if !strings.HasSuffix(quote(call.Fun), helperName) {
			continue
		}
		if call.Ellipsis.IsValid() || fromEnd > len(call.Args) {
			return fmt.Sprintf("argument %d from the end of %s", fromEnd, quote(call))
		}
		return quote(call.Args[len(call.Args)-fromEnd])
	}
	return fmt.Sprintf("argument %d from the end at %s:%d", fromEnd, caller.File, caller.Line)
}

// readSource returns the text of a Go file of this module, or "".
// Under -trimpath, the file's name starts with the module's name, and not with the folder of the checkout.
func readSource(file string) string {
	_, ownFile, _, _ := runtime.Caller(0)
	inModule := strings.TrimPrefix(file, strings.TrimSuffix(ownFile, "test/callsite/callsite.go"))

	// A test runs in its package's folder, so the checkout is one of the folders above.
	for folder, _ := os.Getwd(); folder != filepath.Dir(folder); folder = filepath.Dir(folder) {
		if text, err := os.ReadFile(filepath.Join(folder, inModule)); err == nil {
			return string(text)
		}
	}
	return ""
}
