//go:build e2e

package system

import (
	"testing"

	"pace-node/test/lab"
)

// A runner for pull requests has a git checkout, and nothing else. A new host has no network.
func TestRenderNeedsNoRootNoHomeAndNoNetwork(t *testing.T) {
	host, work := lab.NewHost(t), lab.TempDir(t)
	host.Run("sh", "-ec", `cd "$0"; mkdir home; cp "$1" pacectl; cp -r "$2" site; chown -R 54321 .`,
		work, lab.Built("pace-node"), lab.Source("docs/examples/shop"))

	out := host.Run("setpriv", "--reuid=54321", "--regid=54321", "--clear-groups",
		"env", "-i", "PATH=/usr/bin:/bin", "HOME="+work+"/home", "sh", "-ec", `cd "$0"
		git init -q site; git -C site add .
		./pacectl render site --out=out
		env -u HOME ./pacectl render site
		rmdir home; find out -name '*.txt'`, work)
	lab.Contains(t, out, ".txt")
}
