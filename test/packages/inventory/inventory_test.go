//go:build linux && packages

// Package inventory follows docs/provisioning/inventory.md word for word, with git, and with nginx as the service.
package inventory

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

const page = "docs/provisioning/inventory.md"

func TestServiceFollowsAnEditAndItsRevert(t *testing.T) {
	r := deliverFirstInventory(t)
	const started = "systemctl show -p InvocationID shop"
	onCedar := r.Cedar.Run(started).Output

	r.Follow(page, "git commit -a")
	r.Birch.ShopServes("threads", "24")
	r.Follow(page, "git revert")
	r.Birch.ShopServes("threads", "16")

	r.Cedar.Run(started).Prints(onCedar)
	r.Alder.Run("pacectl status --check")
}

// deliverFirstInventory returns a fleet in which the services on birch and cedar follow their rows.
func deliverFirstInventory(t *testing.T) *kit.Reader {
	hosts := kit.BootLAN(t, 3)
	r := kit.NewReader(t, hosts[0], hosts[1], hosts[2])
	r.Type(r.Alder, "sudo pacectl approve").Exits(0)
	r.Alder.Write("/etc/gitconfig", "[user]", "name = reader", "email = reader@example.com", "[core]", "editor = true")
	r.Type(r.Alder, "git init -q").Exits(0)
	r.Follow(page, "git add")

	r.Birch.StartShop()
	r.Birch.Write("/etc/systemd/system/shop-values.service", kit.Block(t, page, "ExecStart="))
	r.Type(r.Birch, "sudo systemctl enable --now shop-values").Exits(0)
	r.Birch.ShopServes("threads", "16")

	r.Cedar.StartShop()
	r.Cedar.Copy(r.Birch.Path("/etc/systemd/system/shop-values.service"), "/etc/systemd/system/")
	r.Cedar.Run("systemctl enable --now shop-values")
	r.Cedar.ShopServes("threads", "8")
	return r
}
