//go:build e2e

package system

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/test/lab"
)

// nodeWithDisk prepares a node whose state is on a small disk of its own.
func nodeWithDisk(lan *lab.LAN, name string) *lab.Node {
	n := lan.Host().Node(name)
	n.Host.Mount("tmpfs", n.Host.Dir, "size=32m,mode=0755")
	n.Dir = n.Host.Dir + "/state"
	return n
}

func fillDisk(n *lab.Node) { n.Host.Run("sh", "-c", "! head -c 33M /dev/zero >>"+n.Host.Dir+"/filler") }
func freeDisk(n *lab.Node) { n.Host.Run("rm", n.Host.Dir+"/filler") }

// writeUntilFull commits until the voter's store has used up its spare pages.
func writeUntilFull(t *testing.T, n *lab.Node) {
	t.Helper()
	lab.Until(t, "the store is full", func() (bool, any) {
		fillDisk(n)
		for value := range 10 {
			if _, err := n.Try("set", fmt.Sprint(lab.Setting, "=", value+1)); err != nil {
				break
			}
		}
		status := n.Status()
		return status.Has("consensus-store-unwritable"), status
	})
}

func TestFullDiskWhileJoining(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	birch := nodeWithDisk(lan, "birch").Start()
	request := birch.Asks(alder)

	fillDisk(birch)
	alder.Retry("--enroll-approve=" + request)
	birch.Raises("formation-move-refused")
	birch.Becomes("pending")
	birch.Kill()

	freeDisk(birch)
	birch.Start().Follows(alder)
}

func TestFullDiskOfALearner(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	birch := nodeWithDisk(lan, "birch").Join(alder)

	fillDisk(birch)
	alder.Commit()
	birch.Stop()
	fillDisk(birch)
	birch.Start().Raises("state-dir-nearly-full")
	birch.Becomes("learner")

	freeDisk(birch)
	alder.Commit(birch)
}

func TestFullDiskOfTheOnlyVoter(t *testing.T) {
	t.Parallel()
	alder := nodeWithDisk(lab.NewLAN(t), "alder").Start()
	writeUntilFull(t, alder)

	freeDisk(alder)
	alder.Commit()
	alder.Clears("consensus-store-unwritable")
}

func TestFullDiskOfALeaderOfThree(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	voters := lab.Voters(nodeWithDisk(lan, "alder"), nodeWithDisk(lan, "birch"), nodeWithDisk(lan, "cedar"))
	full, others := lab.Leader(voters...)
	writeUntilFull(t, full)
	leader, _ := lab.Leader(others...)
	leader.Commit(others...)

	freeDisk(full)
	leader.Commit(full)
	full.Clears("consensus-store-unwritable")
}

// A full XFS can create no file, and neither can a disk without free inodes.
func TestStartOnADiskThatCanCreateNoFile(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	onSmallDisk := func(name string) *lab.Node {
		n := lan.Host().Node(name)
		n.Host.Mount("tmpfs", n.Host.Dir, "size=32m,nr_inodes=100,mode=0755")
		n.Dir = n.Host.Dir + "/state"
		return n
	}
	voter := onSmallDisk("alder").Found()
	learner := onSmallDisk("birch").Join(voter)

	for _, n := range []*lab.Node{voter, learner} {
		n.Stop()
		n.Host.Run("sh", "-c", "mkdir "+n.Host.Dir+"/filler && cd "+n.Host.Dir+"/filler && ! touch $(seq 100)")
		n.Launch()
		lab.Until(t, n.Name+" runs, and warns", func() (bool, any) {
			raised, err := n.TryMetric(`pace_condition{id="state-dir-nearly-full",severity="warning"}`)
			return raised == 1, err
		})
		for _, command := range []string{"status", "doctor"} { // They must name the cause, and not advise an install.
			_, err := n.Try(command)
			if out := fmt.Sprint(err); !strings.Contains(out, "df -i") || strings.Contains(out, "--install-service") {
				t.Errorf("%s: %s", command, out)
			}
		}
	}
	lan.Host().Node("cedar").Start().Becomes("pending") // The voter takes its join request.

	for _, n := range []*lab.Node{voter, learner} {
		n.Host.Run("rm", "-r", n.Host.Dir+"/filler")
		n.Status() // The admin socket appears.
	}
	voter.Commit(learner)
}

// The service has its admin socket elsewhere, so there the voter's store is the first to need the disk.
func TestVoterLeadsWithAStoreThatCanCreateNoFile(t *testing.T) {
	t.Parallel()
	n := lab.NewLAN(t).Host().Node("alder").Start()
	n.Commit()
	n.Stop()

	store := n.Dir + "/consensus"
	n.Host.Run("cp", "-a", store, n.Host.Dir+"/copy")
	n.Host.Mount("tmpfs", store, "size=32m,nr_inodes=50,mode=0700")
	n.Host.Run("sh", "-c", "cd "+store+" && cp -a "+n.Host.Dir+"/copy/. . && ! touch $(seq 50)")
	n.Start().Commit()
}

func TestStateDirectoryDisappears(t *testing.T) {
	t.Parallel()
	n := lab.NewLAN(t).Host().Node("alder").Start()
	lab.Check(t, os.Rename(n.Dir, n.Dir+".moved"))
	n.AwaitMetric(`pace_condition{id="state-dir-lost",severity="alert"}`, 1)
}

func TestDamagedFilesAreNeverReplaced(t *testing.T) {
	t.Parallel()
	n := lab.NewLAN(t).Host().Node("alder").Start()
	key, fleet := n.Status().Key, n.Fleet().ID
	n.Stop()

	for _, name := range []string{"node-key", "formation.json", "consensus/raft.db"} {
		path := filepath.Join(n.Dir, name)
		good, err := os.ReadFile(path)
		lab.Check(t, err)
		damaged := string(good[:len(good)/4])

		lab.WriteFile(t, path, damaged)
		n.FailsToStart(filepath.Base(name))
		if now, _ := os.ReadFile(path); string(now) != damaged {
			t.Errorf("the failed start changed %s", name)
		}
		lab.WriteFile(t, path, string(good))
	}
	if n.Start().Status().Key != key || n.Fleet().ID != fleet {
		t.Error("the machine has a new key or fleet")
	}
}
