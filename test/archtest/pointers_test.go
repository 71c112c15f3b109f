package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// mayTakeAddress matches the functions for which the compiler keeps the memory of a uintptr argument in place.
// WTSFreeMemory is not one of them, but the memory that it gets belongs to Windows.
var mayTakeAddress = regexp.MustCompile(`\.Call$|^(syscall|unix)\.(Raw)?Syscall[0-9N]*$|^windows\.WTSFreeMemory$`)

// Go does not update a uintptr when it moves a stack, so the kernel would use freed memory. "go vet" misses that.
func TestAddressesGoOnlyIntoSystemCalls(t *testing.T) {
	checkFile := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}

		allowed := map[ast.Expr]bool{} // A call is visited before its arguments.
		for node := range ast.Preorder(file) {
			if call, isCall := node.(*ast.CallExpr); isCall {
				for _, argument := range call.Args {
					allowed[argument] = mayTakeAddress.MatchString(types.ExprString(call.Fun))
				}
				if strings.HasPrefix(types.ExprString(call), "uintptr(unsafe.Pointer(") && !allowed[call] {
					t.Errorf("%s: pass %s directly to a LazyProc's Call, or to Syscall", path, types.ExprString(call))
				}
			}
		}
		return nil
	}

	for _, folder := range []string{internal, "../../platform", "../../cmd"} {
		if err := filepath.WalkDir(folder, checkFile); err != nil {
			t.Fatal(err)
		}
	}
}
