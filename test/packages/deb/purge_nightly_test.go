//go:build linux && packages && nightly

package deb

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestPurgeOfTwoVotersWarns(t *testing.T) {
	hosts := kit.BootFleet(t, kit.New, 3, 0)

	hosts[2].Run("mkdir -p /.pace-node-set-aside/1", "truncate -s 3GB /.pace-node-set-aside/1/db")
	hosts[2].Try("pacectl doctor").Contains("/.pace-node-set-aside", "3.0")

	hosts[2].Until("pacectl node | grep -q '3 of 3 heard'")
	hosts[2].Run("dpkg -P pace-node").Contains("3 voters", "goes on", "was a voter")
	hosts[1].Until("pacectl node | grep -q '2 of 3 heard'")
	hosts[1].Run("dpkg -P pace-node").Contains("no more changes")
}
