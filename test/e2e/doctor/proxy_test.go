//go:build e2e

package doctor

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/test/lab"
)

// startTinyproxy starts a proxy with its default limits. It returns a function that counts the requests so far.
func startTinyproxy(t *testing.T, host *lab.Host, login string) (requests func() int) {
	dir := lab.TempDir(t)
	log := filepath.Join(dir, "log")
	settings := "Port 3128\nBasicAuth " + login + "\nLogFile \"" + log + "\"\n"
	host.Background(lab.Command("tinyproxy", "-d", "-c", lab.WriteFile(t, filepath.Join(dir, "conf"), settings)))
	lab.Until(t, "the proxy listens", func() (bool, any) {
		sockets := host.Run("ss", "-ltn")
		return strings.Contains(sockets, ":3128"), sockets
	})

	return func() int {
		lines, _ := os.ReadFile(log)
		return strings.Count(string(lines), "CONNECT "+host.Addr)
	}
}

// test/sim/network has the long waits.
func TestExpiredProxyPassword(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	logins := startTinyproxy(t, alder.Host, "kiosk new")
	proxyWith := func(password string) []string {
		return []string{"PACE_PROXY=http://kiosk:" + password + "@" + alder.Host.Addr + ":3128"}
	}

	kiosk := lan.Host().Node("kiosk")
	kiosk.Env = proxyWith("new")
	kiosk.Join(alder).Stop()
	kiosk.Host.Filter("input", "tcp dport 6674 drop") // as behind NAT

	before := logins()
	kiosk.Env = proxyWith("old")
	kiosk.Start()
	lab.Until(t, "doctor says that the machine waits", func() (bool, any) {
		detail := diagnose(t, kiosk, "connections", "warning").Detail
		return strings.Contains(detail, "waits 1 min") || logins() > before+5, detail
	})
	if wrong := logins() - before; wrong != 1 {
		t.Fatalf("%d wrong logins", wrong)
	}

	kiosk.Stop()
	kiosk.Env = proxyWith("new")
	kiosk.Start().Follows(alder)

	// A tunnel outlives its password. So the commands that a monitor repeats must not log in by themselves.
	before = logins()
	paste(t, kiosk, "export "+kiosk.Env[0]+"; pacectl status --check; pacectl doctor; pacectl machines")
	if own := logins() - before; own != 0 {
		t.Errorf("the commands made %d logins", own)
	}
}

func TestProxyThatOffersOnlyNTLM(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	proxy := lan.Host()
	proxy.Serve(":3128", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Proxy-Authenticate"] = []string{"NEGOTIATE", "NTLM"}
		w.WriteHeader(http.StatusProxyAuthRequired)
	}))

	kiosk := lan.Host().Node("kiosk")
	doctor := "PACE_PROXY=http://kiosk:sesame@" + proxy.Addr + ":3128 pacectl doctor --json alder.example.net:443"
	lab.Contains(t, paste(t, kiosk, "! "+doctor), "Negotiate and NTLM")
}
