package local

import (
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/membership/invite"
)

func TestWrongInviteChangesNoSettingOfARunningService(t *testing.T) {
	stateDir := filepath.Join(t.TempDir(), "state")
	m := New(fake{}, settings(t, "--state-dir="+stateDir))
	dir, err := statedir.Open(stateDir, statedir.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	record, key, err := dir.Load(m.FirstStart())
	if err != nil {
		t.Fatal(err)
	}
	record.Established = true
	if err := dir.Save(record); err != nil {
		t.Fatal(err)
	}

	otherFleet := strings.Repeat("a", 32)
	for _, c := range []struct {
		fleet             string
		running, installs bool
	}{
		{otherFleet, true, false},
		{otherFleet, false, true},
		{record.FleetID, true, true},
	} {
		inv := invite.Invite{Fleet: c.fleet, Voters: []invite.Voter{{Key: key.Public(), Endpoint: "alder:6674"}}}
		h := &fakeService{state: host.State{Running: c.running}}
		cfg := settings(t, "--install-service", "--state-dir="+stateDir, "--name=birch", "--join="+inv.Encode())

		_, err := New(h, cfg).Install(t.Context())
		if stored := len(h.installed.Settings) > 0; stored != c.installs || (err == nil) != c.installs {
			t.Errorf("%+v: stored %v, error %v", c, h.installed.Settings, err)
		}
	}
}
