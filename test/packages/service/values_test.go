//go:build linux && packages

package service

import (
	"os"
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

// The unit from the documentation restarts a service for each change, also after an upgrade and a reboot.
func TestValuesReachAService(t *testing.T) {
	page, err := os.ReadFile(kit.Root + "docs/provisioning/values.md")
	kit.Must(t, err)
	_, unit, _ := strings.Cut(string(page), "```ini\n")
	unit, _, _ = strings.Cut(unit, "```")

	h := kit.Boot(t)
	h.Install(kit.Old)
	h.Write("/etc/systemd/system/shop-values.service", unit)
	h.Write("/etc/systemd/system/shop.service", "[Service]", "User=shop", "StateDirectory=shop",
		"ExecStart=sh -c 'cat /etc/shop/values/configuration.json >>/var/lib/shop/seen; exec sleep infinity'",
		"[Install]", "WantedBy=multi-user.target")
	h.Write("/root/helper", "#!/bin/sh", `printf '{"configuration": {"a": "%s"}}' "$(cat /srv/value)"`)
	h.Run("useradd --system shop", "systemctl enable --now shop shop-values", "install -m 644 /dev/null /srv/value",
		"echo first >/srv/value", "install /root/helper /usr/local/bin/",
		"pace-node --install-service --provision-helper=/usr/local/bin/helper")
	h.Until("grep first /var/lib/shop/seen")

	reaches := func(value string) {
		t.Helper()
		h.Until("echo "+value+" >/srv/value", "pacectl apply host1")
		h.Until("grep " + value + " /var/lib/shop/seen")
	}
	h.Install(kit.New)
	reaches("upgraded")
	h.Run("grep -c first /var/lib/shop/seen").Prints("1")
	h.Reboot()
	reaches("rebooted")
	h.Run("systemctl show --value -p NRestarts shop-values").Prints("0")
	h.Run("stat -c '%a %U %G' /etc/shop/values/configuration.json").Prints("640 root shop")
}
