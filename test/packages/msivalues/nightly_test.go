//go:build linux && packages && nightly

package msivalues

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestUpgradeReplacesClearsAndKeepsValues(t *testing.T) {
	const seeds, networks = "a.example [fd00::1]:6674 10.1.2.3", "10.0.0.0/8 fd00::/8"
	// Wine recognizes only one upgrade, so each case needs its own machine.
	for typed, stored := range map[string]string{"b.example": "b.example", "none": ""} {
		t.Run(typed, func(t *testing.T) {
			w := kit.BootWine(t)
			w.Install(kit.Old, "PACE_PROXY=kiosk:sesame@proxy:3128 PACE_SSH_PORT=22",
				`PACE_FLEET_SEED="`+seeds+`" PACE_FIREWALL_ALLOW="`+networks+`" PACE_FLEET_ID=""`)
			w.HasSettings("PACE_FLEET_SEED="+seeds, "PACE_FLEET_ID=")
			w.Install(kit.New, "PACE_FLEET_SEED="+typed)
			w.Runs(kit.New)
			w.HasSettings("PACE_FLEET_SEED="+stored, "PACE_FIREWALL_ALLOW="+networks, "PACE_DISCOVERY_REPLY_PORT=6682",
				"PACE_PROXY=http://kiosk@proxy:3128", "PACE_SSH_PORT=22")
			w.Read(passwordFile).Prints("kiosk@proxy", "sesame")
		})
	}
}

func TestInvalidValuesChangeNothing(t *testing.T) {
	w := kit.BootWine(t)
	for _, property := range []string{
		`PACE_FLEET_SEED=a.example\`, `PACE_FLEET_SEED="a b.example\"`, `PACE_FLEET_SEED="a ""b"" c"`,
		`PACE_FLEET_SEED='a.example'`, `PACE_FLEET_SEED=https://a.example`, `PACE_FLEET_SEED="a"" --name=""b"`,
		`PACE_FLEET_SEED=[PACE_FLEET_ID]`, `PACE_FLEET_ID=0123`, `PACE_DISCOVERY_REPLY_PORT=66820`,
		`PACE_FIREWALL_ALLOW=0.0.0.0/0`, `PACE_FIREWALL_ALLOW=everybody`,
		`PACE_PROXY="u:a"" --name=""b@proxy:3128"`, `PACE_SSH_PORT=ssh`,
	} {
		w.Msiexec("/i", kit.New, property).Exits(kit.ActionFailed)
		w.Try("reg", "query", kit.SettingsKey).Fails()
	}
	w.Msiexec("/i", kit.New, "PACE_JOIN=pace1-AAAA").Exits(kit.ActionFailed).Contains("invite").Omits("InstallFiles")
	w.Msiexec("/i", kit.New, "PACE_PROVISION_MODE=never").Exits(kit.ConditionFailed) // The package cannot store it.
	w.IsNotInstalled()

	w.Install(kit.Old, "PACE_FLEET_SEED=a.example")
	identity := w.Runs(kit.Old).Output
	w.Msiexec("/i", kit.New, "PACE_FLEET_SEED=a.example:99999").Exits(kit.ActionFailed)
	w.Runs(kit.Old).Prints(identity)
	w.HasSettings("PACE_FLEET_SEED=a.example")
}
