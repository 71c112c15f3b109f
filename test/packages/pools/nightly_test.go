//go:build linux && packages && nightly

package pools

import (
	"os"
	"path"
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

func TestMachineComesBackWithoutASigningKey(t *testing.T) {
	f := newFarm(t, setup{})
	f.installInImage("render1")
	f.firstBoot()
	f.reimage(anotherAddress)
	f.reimage(anotherAddress)
}

func TestCloudInitInstallsThePackage(t *testing.T) {
	f := newFarm(t, setup{signed: true})
	f.seedCloudInit(f.exampleUserData())
	f.firstBoot()
	f.reimage(anotherAddress) // The installer waits while the leader pings the old machine.
}

// The node runs already, so it changes its id inside its process.
func TestCloudInitJoinsAnImageThatHasThePackage(t *testing.T) {
	f := newFarm(t, setup{row: true})
	userData := f.exampleUserData()
	f.invite = "none"
	f.installInImage("image")
	f.seedCloudInit(userData)
	f.firstBoot()
	f.reimage(sameAddress)
}

// On Fedora and RHEL, services may start before cloud-init has read the host name from the network.
func TestImageWaitsForCloudInitsHostName(t *testing.T) {
	f := newFarm(t, setup{signed: true, row: true})
	f.installInImage("image")
	f.seedCloudInit("#cloud-config\n{}")
	f.render1.Run("systemctl mask cloud-init-local", "sed -e /^Before=sysinit.target/d "+
		"-e '/^ExecStart=/i ExecStartPre=sleep 8' /lib/systemd/system/cloud-init.service "+
		">/etc/systemd/system/cloud-init.service")
	f.firstBoot()
	f.reimage(sameAddress)
}

// DHCP or a script names the machine after its node has started.
func TestLocalhostWaitsForItsName(t *testing.T) {
	f := newFarm(t, setup{signed: true})
	f.installInImage("localhost")
	f.booted = func() {
		f.render1.Until("pacectl status | grep 'called localhost'")
		f.render1.Run("hostname render1")
	}
	f.firstBoot()
	f.reimage(anotherAddress)
}

func TestJoinOnARunningService(t *testing.T) {
	f := newFarm(t, setup{signed: true})
	f.invite, f.booted = "none", f.joinByHand(f.invite)
	f.installInImage("render1")
	f.firstBoot()
	f.reimage(anotherAddress)

	// The restarted node must go on telling systemd that it lives.
	const lastPing = "systemctl show -p WatchdogTimestampMonotonic --value pace-node"
	f.render1.Until("test $(" + lastPing + ") -gt " + f.render1.Run(lastPing).Output)
	f.render1.Run("systemctl show -p NRestarts -p StatusText pace-node").Contains("NRestarts=0", "learner")
}

func (f *farm) joinByHand(invite string) func() {
	return func() { f.render1.Run("echo " + invite + " | pacectl join -").Contains("render1 has joined") }
}

// exampleUserData fills in the page's example. The voter serves the package.
func (f *farm) exampleUserData() string {
	deb := f.voter.Package(kit.New, "deb")
	f.voter.Run("mkdir /srv/www", "mv "+deb+" /srv/www", "systemd-run python3 -m http.server --directory=/srv/www 80")
	f.voter.Until("curl -fsI localhost")
	example, err := os.ReadFile(kit.Root + "docs/examples/cloud-init.yaml")
	kit.Must(f.t, err)
	return strings.NewReplacer("INVITE", f.invite, "URL", "http://10.79.0.1/"+path.Base(deb),
		"SHA256", f.voter.Run("sha256sum /srv/www/* | cut -c1-64").Output).Replace(string(example))
}

// seedCloudInit makes cloud-init name the machine render1 at its next boot, and run userData.
// At the test's end, its last run must have succeeded.
func (f *farm) seedCloudInit(userData string) {
	const seed = "/var/lib/cloud/seed/nocloud/"
	f.render1.Write("/etc/cloud/cloud.cfg.d/test.cfg", "datasource_list: [NoCloud]", "network: {config: disabled}",
		"ssh_genkeytypes: [ed25519]", "locale: false")
	f.render1.Write(seed+"meta-data", "instance-id: first", "local-hostname: render1")
	f.render1.Write(seed+"user-data", userData)
	f.render1.Run("rm /etc/cloud/cloud-init.disabled")
	f.t.Cleanup(func() {
		if !f.t.Failed() {
			f.render1.Until("test -e /run/cloud-init/result.json")
			f.render1.Run("cloud-init status")
		}
	})
}
