//go:build linux && packages && nightly

package files

import (
	"testing"

	"pace-node/test/packages/kit"
)

// loginsThatWork prints each account and key that sshd accepts. "listed" is the key in the shop's folder.
const loginsThatWork = `for name in alice bob carol; do for key in listed own; do
	if ssh -n -i /root/$key -o BatchMode=yes -o StrictHostKeyChecking=no $name@127.0.0.1 true 2>/dev/null; then
		echo $name $key
	fi
done; done`

// Each account also has a key of its own. The machine has no role, so it gets only the administrators' files.
func TestShopEndsTheLoginOfARemovedAdministrator(t *testing.T) {
	h := kit.Boot(t)
	h.FoundFleet(kit.New)
	h.Copy(kit.Root+"docs/examples/shop", "/srv/shop")
	h.Run("systemctl start ssh", "install -D -m 600 /root/ops /root/.ssh/id_ed25519", "cd /root",
		"for key in listed own; do ssh-keygen -qt ed25519 -N '' -f $key; done",
		"for name in alice bob carol; do useradd -m $name; cp listed.pub /srv/shop/admins/keys/$name; "+
			"install -D -m 644 own.pub /home/$name/.ssh/authorized_keys; done",
		"groupadd shop-admins", "usermod -aG shop-admins alice", "usermod -aG shop-admins bob")

	push := func(admins string) kit.Result {
		return h.Try("export HOME=/root", "cd /srv/shop", "sed -i 's/admins: \\[.*]/admins: ["+admins+"]/' pace.yaml",
			pushShop+" --order=all --yes")
	}
	push("alice, bob").Exits(0)
	h.Run(loginsThatWork).Prints("alice listed", "bob listed", "carol own")

	h.Run("mv /srv/shop/admins/keys/bob /root/bob")
	push("alice").Exits(0)
	h.Run(loginsThatWork).Prints("alice listed", "carol own")

	// A failed push neither lets bob back in, nor locks out carol, whose account was handed over for it.
	h.Run("usermod -aG shop-admins carol", "cd /srv/shop", "cp /root/bob admins/keys", "echo false >>check")
	push("alice, bob, carol").Fails().Contains("reverted")
	h.Run(loginsThatWork).Prints("alice listed", "carol own")

	// Removing the name is enough, and listing a name again opens the login.
	h.Run("sed -i '$d' /srv/shop/check")
	push("bob").Exits(0)
	h.Run(loginsThatWork).Prints("bob listed", "carol own")

	push("").Exits(0)
	h.Run(loginsThatWork).Prints("carol own")

	h.Run("export HOME=/root", "mkdir /srv/nothing", "echo 'files: []' >/srv/nothing/pace.yaml",
		"pacectl push /srv/nothing --soak=0 --yes")
	h.Run(loginsThatWork).Prints("carol own")

	h.Run("gpasswd --delete alice shop-former-admins") // as the README advises
	h.Run(loginsThatWork).Prints("alice own", "carol own")
}
