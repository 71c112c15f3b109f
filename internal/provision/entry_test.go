package provision

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
)

func TestSuccessInTheFutureHasANegativeAge(t *testing.T) {
	record := fleet.Provision{LastSuccess: time.Now().Add(72 * time.Hour).Unix()}
	entry := committedEntry(fleet.Member{Provision: record})
	if age := api.Millis(*entry.LastSuccessMS); age > -71*time.Hour {
		t.Errorf("a success that is 3 days ahead has the age %s", age)
	}
}
