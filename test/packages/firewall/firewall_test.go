//go:build linux && packages

// Package firewall tests the packaged rules for firewalld, ufw and nftables.
package firewall

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

const connect = "timeout 1 bash -c 'echo >/dev/tcp/10.79.0.1/6674'"

// boot returns a host that runs a node, and a host that can reach it.
func boot(t *testing.T) (server, client *kit.Host) {
	hosts := kit.BootLAN(t, 2)
	hosts[0].Run("chmod +x /usr/bin/firewall-cmd /usr/sbin/ufw")
	hosts[0].Found(kit.New)
	hosts[1].Until(connect)
	return hosts[0], hosts[1]
}

// join checks that the client can discover the server and ask to join.
func join(server, client *kit.Host) {
	client.Until(connect)
	client.Install(kit.New)
	server.Approve(client.Run("pace-node --print-identity"))
}

func TestFirewalld(t *testing.T) {
	server, client := boot(t)
	server.Run("systemctl unmask firewalld", "systemctl start firewalld", "firewall-cmd --set-default-zone=public")
	client.Try(connect).Fails()
	server.Run("firewall-cmd --info-service=pace-node").Contains("6674/tcp 6680/tcp 6681/udp 6682/udp")
	server.Run("firewall-cmd --permanent --add-service=pace-node", "firewall-cmd --reload")
	join(server, client)
}

func TestUFW(t *testing.T) {
	server, client := boot(t)
	server.Run("ufw app info pace-node", "ufw --force enable")
	client.Try(connect).Fails()
	server.Run("ufw allow from 10.79.0.0/24 to any app pace-node")
	join(server, client)
}

func TestNftables(t *testing.T) {
	server, client := boot(t)
	load := func(rule string) {
		server.Write("/root/rules", "flush ruleset", "table inet t {", "chain c {",
			"type filter hook input priority filter; policy drop;",
			"ct state established,related accept", rule, "}", "}")
		// nft expects cgroup v2 at /sys/fs/cgroup, where these hosts have v1.
		server.Run("unshare -m sh -c 'mount --bind /sys/fs/cgroup/unified /sys/fs/cgroup; nft -f /root/rules'")
	}

	load("")
	client.Try(connect).Fails()
	for _, file := range []string{"pace-node.nft", "pace-node-ports.nft"} {
		load(`include "/usr/share/pace-node/` + file + `"`)
		client.Until(connect)
		client.Try("ping -c1 -W0.3 10.79.0.1").Exits(1)
	}
}
