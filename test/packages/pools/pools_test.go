//go:build linux && packages

// Package pools follows docs/install/first-boot.md: a pool's machine boots its image again, and nobody logs in to it.
package pools

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

func TestMachineComesBackFromItsImage(t *testing.T) {
	f := newFarm(t, setup{signed: true, row: true})
	f.installInImage("render1")
	f.firstBoot()
	f.reimage(sameAddress)
}
