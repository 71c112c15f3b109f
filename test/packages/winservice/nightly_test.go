//go:build linux && packages && nightly

package winservice

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestCustomNameAndErrors(t *testing.T) {
	w := boot(t)
	w.Run(kit.Program, install, "--service-name=Corp.Pace", "--listen=127.0.0.1:6674", "--admin-listen=")
	w.AwaitService("Corp.Pace", "RUNNING")
	w.Run(kit.Program, install).Changes("nothing")
	w.Try(kit.Program, install, "--service-name=PaceNode").Exits(1).Contains("registered as Corp.Pace", "remedy: ")
	w.Try(kit.Program, install, "--service-name=Eventlog").Exits(1).Contains("Eventlog already exists")
	w.Try(kit.Program, install, "--firewall-allow=0.0.0.0/0").Exits(78).Contains("--firewall-allow")
	w.Run(kit.Program, uninstall).Field("service").Prints("Corp.Pace")

	// If the port is in use, the error points to the event log.
	w.Start(kit.Program, `--state-dir=C:\other`, "--listen=:6674", "--admin-listen=127.0.0.1:6690", "--discovery=")
	w.AwaitHTTP("/healthz", "200 OK")
	w.Try(kit.Program, install, "--service-name=PaceNode", "--listen=:6674").
		Exits(1).Contains("did not start", "source PaceNode")
	w.AwaitService("PaceNode", "STOPPED").Contains("SERVICE_EXIT_CODE  : 1 ")
}
