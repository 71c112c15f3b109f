//go:build linux && packages

package rootunit

import (
	"testing"

	"pace-node/test/packages/kit"
)

// shop is a fleet of one. Its bundle has a service that runs in the bundle's folder, with a key and ./data.
type shop struct {
	*kit.Host
	folder string // where the first apply has run
	key    string // which it has created
}

func newShop(t *testing.T, version string) shop {
	s := shop{Host: kit.BootFleet(t, version, 1, 0)[0]}
	s.WriteScript("apply", "pwd -P >>/root/folders", "mkdir -p data",
		"test -e key || cat /proc/sys/kernel/random/uuid >key",
		"cat >/etc/systemd/system/shop.service <<UNIT",
		"[Service]", "Type=exec", "WorkingDirectory=$PWD", "ExecStart=sleep infinity",
		"[Install]", "WantedBy=multi-user.target", "UNIT",
		"systemctl enable --now shop", "sh -e step")
	s.push("1", "true").Exits(0)
	s.folder = s.Run("cat /root/folders").Output
	s.key = s.Run("cd "+s.folder, "echo order >data/orders", "cat key").Output
	return s
}

// push pushes a version whose apply ends with a command.
func (s shop) push(version, command string) kit.Result {
	s.Write("/root/site/version", version)
	s.Write("/root/site/step", command)
	return s.Try(kit.PushSite + " --yes")
}

// serves checks that the service sees a version, the first key and the data, and that each apply has run there.
func (s shop) serves(version string) {
	s.Until("systemctl -q is-active shop")
	s.Run("cd /proc/$(systemctl show -p MainPID --value shop)/cwd", "cat version key data/orders").
		Prints(version, s.key, "order")
	s.Run("sort -u /root/folders").Prints(s.folder)
}

func TestServiceKeepsItsDataInTheFolder(t *testing.T) {
	s := newShop(t, kit.New)
	s.push("2", "true").Exits(0)
	s.serves("2")
	s.push("3", "false").Fails()
	s.serves("2")
}
