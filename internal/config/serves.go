package config

import (
	"path/filepath"
	"strings"
)

// Serves says whether a command line (the program's name first) would run the node, before anything is parsed: it names no
// verb, and the program is not called as the operator's tool.
func Serves(argv []string) bool {
	if IsTool(argv[0]) {
		return false
	}
	for _, arg := range beforeDashes(argv[1:]) {
		for i := range Verbs {
			v := &Verbs[i]
			if arg == "--"+v.Name || strings.HasPrefix(arg, "--"+v.Name+"=") || v.Short != "" && arg == "-"+v.Short {
				return false
			}
		}
	}
	return true
}

// IsTool says whether the program was called as the operator's tool.
func IsTool(name string) bool {
	return strings.TrimSuffix(strings.ToLower(filepath.Base(name)), ".exe") == ToolVerb
}
