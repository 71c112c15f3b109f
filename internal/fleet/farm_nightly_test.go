//go:build nightly

package fleet_test

import "testing"

func TestFarmRunsForAYear(t *testing.T) { runFarm(t, 365) }

func TestPoolRunsForAYear(t *testing.T) { runPool(t, 365) }
