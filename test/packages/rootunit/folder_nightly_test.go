//go:build linux && packages && nightly

package rootunit

import (
	"os"
	"testing"

	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
	"pace-node/test/packages/kit"
)

const (
	rollback = "pacectl rollback --key=/root/ops --soak=0 --yes"
	released = "0.0.0" // see released.sh
)

func TestFolderLastsThroughARebootAndARollback(t *testing.T) {
	s := newShop(t, kit.New)
	s.push("2", "true").Exits(0)

	t.Log("a renewal: the helper's answer changes, and then a secret")
	s.Write("/usr/local/bin/helper", "#!/bin/sh", `date '+{"configuration": {"at": "%s%N"}}'`)
	s.Run("chmod 755 /usr/local/bin/helper", "pace-node --install-service --provision-helper=/usr/local/bin/helper")
	s.Until("pacectl apply host1")
	s.Run("echo swordfish-swordfish | pacectl secret set token --to=all --key=/root/ops")
	s.serves("2")

	t.Log("a reboot")
	s.Reboot()
	s.serves("2")

	t.Log("a rollback")
	s.Until(kit.KnowsLeader)
	s.Run(rollback)
	s.serves("1")

	t.Log("a script that edits a pushed file fails, and blocks neither its revert nor the next push")
	s.push("3", "echo edited >>version").Fails().Contains(s.folder + "/version")
	s.serves("1")
	s.push("4", "true").Exits(0)
	s.serves("4")

	t.Log("a pushed file that the service has changed stops the push, and keeps its content")
	s.Run("echo mine >" + s.folder + "/version")
	s.push("5", "true").Fails().Contains(s.folder + "/version")
	s.serves("mine")
	s.Run("rm " + s.folder + "/version")
	s.push("6", "true").Exits(0)
	s.serves("6")

	t.Log("a power cut during apply")
	s.Write("/root/site/version", "7")
	s.Write("/root/site/step", "test -e /root/began || { touch /root/began; sleep 600; }")
	s.Run("systemd-run --quiet --setenv=HOME=/root " + kit.PushSite)
	s.Until("test -e /root/began")
	s.CutPower()
	s.PowerOn()
	s.AwaitMachines(1, "configuration", "up to date")
	s.serves("7")
}

func TestMountInADroppedFolderKeepsItsFiles(t *testing.T) {
	s := newShop(t, kit.New)
	s.Write("/root/site/share/README", "pushed")
	s.Write("/root/site/uploads/README", "pushed")
	s.Write("/srv/nas/README", "the owner's")
	s.Write("/srv/nas/photo", "precious")
	s.push("2", "true").Exits(0)
	s.Run("mount --bind /srv/nas "+s.folder+"/share", "echo precious >"+s.folder+"/uploads/photo")

	s.Run("rm -r /root/site/share /root/site/uploads")
	s.push("3", "false").Fails()
	s.serves("2")
	s.push("4", "true").Exits(0)
	s.serves("4")
	s.Run("cd "+s.folder, "cat share/README share/photo uploads/*").Prints("the owner's", "precious", "precious")
}

func TestLargeFilesAreStoredOnce(t *testing.T) {
	s := newShop(t, kit.New)
	model := s.folder + "/model"
	write := func(seed byte) {
		content := bundletest.Random(seed, 2*signed.MaxPiece)
		kit.Must(t, os.WriteFile(s.Path("/root/site/model"), []byte(content), 0o644))
	}
	const copies = "find /var/lib/pace-node-bundle -name model -printf '%i\\n' | sort -u"

	write(1)
	s.push("2", "true").Exits(0)
	inode := s.Run("cp /root/site/model /root/first", "stat -c %i "+model).Output
	s.push("3", "true").Exits(0)
	s.Reboot()
	s.Until("pacectl apply host1")
	s.Run(copies).Prints(inode)

	write(2)
	s.push("4", "cmp model /root/first").Fails()
	s.Run("cmp /root/first "+model, copies).Prints(inode)
	s.push("5", "true").Exits(0)
	s.Run("cmp /root/site/model "+model, copies+" | wc -l").Prints("1")
	s.Run(rollback+" 3", "cmp /root/first "+model)
	s.serves("3")
}

// The last release ran each attempt in a new folder.
func TestDataOfTheLastReleaseIsInUseAfterTheUpgrade(t *testing.T) {
	kit.Exec(t, nil, kit.Root+"test/packages/released.sh").Exits(0)

	for name, upgrade := range map[string]func(shop){
		"by hand": func(s shop) { s.Install(kit.New) },
		"by a run": func(s shop) {
			s.Try(run + "-- dpkg -i " + s.Package(kit.New, "deb")) // The upgrade ends the command's connection.
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, released)
			upgrade(s)
			s.Await("version", kit.New)
			s.Until("! systemctl -q is-active "+rootUnit, "pacectl status --check")
			s.Run("cat /root/folders").Prints(s.folder) // The upgrade itself runs no script.
			s.serves("1")

			s.Run("pacectl apply host1")
			s.serves("1")
			s.push("2", "false").Fails()
			s.serves("1")
			s.push("3", "true").Exits(0)
			s.Reboot()
			s.serves("3")
			s.Until(kit.KnowsLeader)
			s.Run(rollback + " 1")
			s.serves("1")
			s.Run("test ! -e /var/lib/pace-node-bundle/set-aside")
		})
	}
}

// The last release begins the attempt that upgrades it. After the reboot, this version must end that attempt.
func TestAttemptOfTheLastReleaseEndsAfterTheUpgrade(t *testing.T) {
	kit.Exec(t, nil, kit.Root+"test/packages/released.sh").Exits(0)

	for name, check := range map[string]string{"it succeeds": "true", "it reverts": "false"} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, released)
			s.Run("touch /run/first-boot")
			s.WriteScript("check", check)
			s.Write("/root/site/version", "2")
			s.Write("/root/site/step", "dpkg -i "+s.Package(kit.New, "deb"), "echo new order >data/orders",
				`touch "$PACE_REBOOT"`)
			s.Run("systemd-run --quiet --setenv=HOME=/root " + kit.PushSite + " --check-timeout=2s")

			state, orders := "up to date", "new order"
			if check == "false" {
				state, orders = "failed", "order"
			}
			s.Until("pacectl node --json | grep -qF "+kit.New, "test ! -e /run/first-boot",
				`pacectl machines --json | grep -q '"configuration":"`+state+`"'`)

			s.WriteScript("check", "true")
			s.push("3", "cat data/orders >/root/seen").Exits(0)
			s.Run("cat /root/seen", "grep -rhx order /var/lib/pace-node-bundle").Prints(orders, "order")
		})
	}
}
