//go:build nightly

package fleet_test

import "testing"

func TestFarmRunsForAYear(t *testing.T) { runFarm(t, 365) }
