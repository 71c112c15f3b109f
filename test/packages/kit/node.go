//go:build linux && packages

package kit

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
)

const (
	// RootSocket is the socket of the service that runs bundles.
	RootSocket = "/run/pace-node-bundle.sock"
	// PushSite pushes the bundle in /root/site, signed with the key /root/ops.
	PushSite = "pacectl push /root/site --key=/root/ops --soak=0"
	// KnowsLeader succeeds if the node knows its leader.
	KnowsLeader = `pacectl status --json | grep -q '"leader":{'`
)

// Node is a part of the output of pacectl node.
type Node struct {
	Version string `json:"version"`
	Mode    string `json:"mode"`
	ID      string `json:"node_id"`
	Key     string `json:"public_key"`
	FleetID string `json:"fleet_id"`
}

// Fleet returns the fleet's id without the pinned key.
func (n Node) Fleet() string {
	id, _, _ := strings.Cut(n.FleetID, "@")
	return id
}

// Node waits until the node is in a fleet, and returns its status.
func (h *Host) Node() (n Node) {
	h.t.Helper()
	Must(h.t, json.Unmarshal([]byte(h.Until(`pacectl node --json | grep '"fleet_id":"[^"]'`).Output), &n))
	return n
}

// AwaitNode waits until the node has this status.
func (h *Host) AwaitNode(want Node) {
	h.t.Helper()
	Poll(h.t, fmt.Sprint(want), func() (string, bool) {
		got := h.Node()
		return fmt.Sprint(got), got == want
	})
}

// Revision returns how many changes the node's copy of the fleet's state has.
func (h *Host) Revision() uint64 {
	h.t.Helper()
	var node api.NodeStatus
	Must(h.t, json.Unmarshal([]byte(h.Run("pacectl node --json").Output), &node))
	return node.View.Revision
}

// AwaitRevision waits until the node has at least this revision.
func (h *Host) AwaitRevision(want uint64) {
	h.t.Helper()
	Poll(h.t, fmt.Sprintf("revision %d on host %d", want, h.Number), func() (string, bool) {
		got := h.Revision()
		return fmt.Sprint("revision ", got), got >= want
	})
}

// Await waits until a field of the node's status has a value.
func (h *Host) Await(field, value string) {
	h.t.Helper()
	h.Until(fmt.Sprintf(`pacectl node --json | grep -qF '%q:%q'`, field, value))
}

// Found installs a version, and waits until any new fleet would be younger.
func (h *Host) Found(version string) {
	h.t.Helper()
	h.Install(version)
	h.AwaitSeniority()
}

// AwaitSeniority waits until the host is a fleet of one, and any new fleet would be younger.
// Fleet ages count whole seconds.
func (h *Host) AwaitSeniority() {
	h.t.Helper()
	h.Await("mode", "solitary")
	time.Sleep(time.Until(time.Unix(time.Now().Unix()+1, 0)))
}

// Approve waits for a join request and approves it. identity is the other machine's --print-identity.
func (h *Host) Approve(identity Result) {
	h.t.Helper()
	id := identity.Field("node-id").Output
	h.Until("pacectl approve --list --json | grep -q " + id)
	h.Run("pace-node --enroll-approve=" + id + "@" + identity.Field("public-key").Output)
}

// HasSeeds checks the configured seeds of the running node, in sorted order.
func (h *Host) HasSeeds(want ...string) {
	h.t.Helper()
	var status struct {
		Seeds []struct{ Endpoint, Origin string }
	}
	Must(h.t, json.Unmarshal([]byte(h.Until("pacectl node --json").Output), &status))

	var got []string
	for _, seed := range status.Seeds {
		if seed.Origin == "fleet-seed" {
			got = append(got, seed.Endpoint)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		h.t.Errorf("seeds %q, want %q", got, want)
	}
}

// RemoteSettings are the installer's variables for a machine in somebody else's network, in a shell's syntax.
const RemoteSettings = `PACE_PROXY='http://kiosk:sesame$%25@10.79.0.99:3128' PACE_SSH_PORT=2222`

// HasRemoteSettings checks that the node uses RemoteSettings, and that only its account can read the password.
func (h *Host) HasRemoteSettings() {
	h.t.Helper()
	const passwordFile = "/var/lib/pace-node/proxy-password"
	h.Await("proxy", "http://kiosk@10.79.0.99:3128")
	h.Run("grep ^PACE_SSH_PORT /etc/default/pace-node").Prints(`PACE_SSH_PORT="2222"`)
	h.Run("cat "+passwordFile, "stat -c '%a %U' "+passwordFile).
		Prints("kiosk@10.79.0.99", "sesame$%", "600 pace-node")
	h.Run("grep -rls sesame /etc/default /etc/pace-node /var/log /var/cache/debconf /var/lib/pace-node").
		Prints(passwordFile)
}

// IsConfined checks the service's sandbox, and the permissions of its state and socket.
func (h *Host) IsConfined() {
	h.t.Helper()
	h.Run("stat -c '%a %U %G' /var/lib/pace-node /var/lib/pace-node/node-key /run/pace-node/admin.sock").
		Prints("700 pace-node pace-node", "600 pace-node pace-node", "660 pace-node pace-admin")
	h.Run("stat -c '%a %U %G' /run/pace-node/deploy.sock").Prints("660 pace-node pace-deploy")
	h.Run("systemd-analyze security --no-pager --threshold=15 pace-node.service")
	h.Run("cat /proc/$(systemctl show -p MainPID --value pace-node)/status").
		Contains("CapEff:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2")
}

// RunsPackagedUnits checks that the package's units are in effect, and that systemd will start the service at boot.
func (h *Host) RunsPackagedUnits() {
	h.t.Helper()
	h.Run("find /etc/systemd/system -name 'pace-node*' '(' -type f -o -xtype l ')' -not -name '*.conf'").Prints()
	h.Run("systemctl show -p FragmentPath pace-node pace-node-bundle.service pace-node-bundle.socket").Omits("/etc/")
	h.ServiceIs("enabled", "active")
}

// Trust makes the host trust a key, and checks that only root can do that.
func (h *Host) Trust(keyFile string) {
	h.t.Helper()
	h.Copy(keyFile+".pub", "/srv/ops.pub")
	h.Run("chmod 644 /srv/ops.pub", "! runuser -u pace-node -- pacectl trust /srv/ops.pub")
	h.Run("systemctl start pace-node-bundle.socket; test ! -e " + RootSocket)
	h.Run("pacectl trust /srv/ops.pub")
	h.Run("stat -c '%a %U %G' " + RootSocket).Prints("660 root pace-node")
}

// WriteScript replaces a script of the bundle that PushSite pushes.
func (h *Host) WriteScript(name string, lines ...string) {
	h.t.Helper()
	h.Write("/root/site/"+name, append([]string{"#!/bin/sh -e"}, lines...)...)
}
