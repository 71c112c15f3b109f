//go:build linux && packages

// Package msivalues tests how the Windows package validates and stores its properties.
package msivalues

import (
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

const passwordFile = `C:\ProgramData\pace-node\proxy-password`

func TestValuesAreStoredAsTyped(t *testing.T) {
	const pin = "00112233445566778899aabbccddeeff@O2onvM62pC1io6jQKm8Nc2UyFXcd4kOmOsBIoYtZ2ik"
	w := kit.BootWine(t)
	w.Install(kit.New, "PACE_FLEET_SEED=[::1]:6674", "PACE_FLEET_ID="+pin,
		"PACE_PROXY=http://kiosk:sesame$@[::1]:3128", "PACE_SSH_PORT=2222")
	w.HasSettings("PACE_FLEET_SEED=[::1]:6674", "PACE_FLEET_ID="+pin,
		"PACE_PROXY=http://kiosk@[::1]:3128", "PACE_SSH_PORT=2222").Omits("sesame")
	w.AwaitHealthy()
	w.Run(kit.ProgramDir+`\pacectl.exe`, "node").Contains("kiosk@[::1]:3128").Omits("sesame")
	w.Read(passwordFile).Prints("kiosk@::1", "sesame$")

	// Wine ignores MsiHiddenProperties, and lists each property at the end of its log. No action may log the password.
	log := w.Read(`C:\msi.log`)
	log.Output, _, _ = strings.Cut(log.Output, "Property(S):")
	log.Contains("StoreProxy").Omits("sesame")

	w.Install(kit.New, "PACE_PROXY=none", "PACE_SSH_PORT=none")
	w.HasSettings("PACE_PROXY=", "PACE_SSH_PORT=0", "PACE_FLEET_ID="+pin)
	w.Try("cmd", "/c", "type", passwordFile).Fails()
}
