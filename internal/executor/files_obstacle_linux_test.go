package executor_test

// This file has the ways in which alice may try to stop the push that takes her access away.

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

const (
	alicesKeys = "/alice/ssh/keys"
	alicesSudo = "/etc/sudo-alice"
)

// obstacles keep root from changing alicesKeys. Each returns a function that removes the obstacle.
var obstacles = map[string]func(s *server) (remove func()){
	"lease": func(s *server) func() {
		file, err := os.OpenFile(s.root+alicesKeys, os.O_RDWR, 0)
		check(s.t, err)
		s.t.Cleanup(func() { file.Close() })
		_, err = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
		check(s.t, err)
		return func() { file.Close() }
	},
	"link": func(s *server) func() {
		folder := s.root + "/alice/ssh"
		check(s.t, os.Rename(folder, folder+"-moved"))
		check(s.t, os.Symlink("ssh-moved", folder))
		return func() {
			check(s.t, os.Remove(folder))
			check(s.t, os.Rename(folder+"-moved", folder))
		}
	},
}

// newServerWithAlicesAccess returns a server that has placed her keys and her rule for sudo. Her folder is open to all.
func newServerWithAlicesAccess(t *testing.T) *server {
	s := newServer(t)
	check(t, os.MkdirAll(s.root+"/alice/ssh", 0o755))
	check(t, os.Chmod(s.root+"/alice", 0o777))
	s.create(alicesKeys, "original", os.Geteuid(), 0o644)
	s.places("from: one, to: "+alicesKeys, "from: one, to: "+alicesSudo)
	return s
}

func TestAliceCannotOccupyTheTemporaryName(t *testing.T) {
	s := newServerWithAlicesAccess(t)
	var names []string
	s.at("rename", func() {
		entries, _ := os.ReadDir(s.root + "/alice/ssh")
		for _, entry := range entries {
			names = append(names, entry.Name())
		}
	})
	s.places("from: two, to: "+alicesKeys, "from: one, to: "+alicesSudo)
	if len(names) != 2 {
		t.Fatalf("she has seen %q", names)
	}

	check(t, os.MkdirAll(s.root+"/alice/ssh/"+names[0]+"/x", 0o755))
	s.places()
	s.has(alicesKeys, "original")
	s.has(alicesSudo, "")
}

func TestAliceCannotStopHerRemoval(t *testing.T) {
	ways := map[string]struct {
		entries []string
		want    string
	}{
		"dropped": {nil, "original"},
		"absent":  {[]string{"absent: true, to: " + alicesKeys}, ""},
	}
	for obstacle, put := range obstacles {
		for name, way := range ways {
			t.Run(obstacle+" "+name, func(t *testing.T) {
				s := newServerWithAlicesAccess(t)
				remove := put(s)
				status := s.places(way.entries...)
				s.has(alicesSudo, "")
				if status.Drift != alicesKeys || !strings.Contains(status.Output, alicesKeys) {
					t.Fatalf("got %+v", status)
				}

				// The drift outlasts a health check, a bundle without a list, and a revert.
				if way.entries == nil {
					s.serial++
					s.applies(s.bundle(s.serial, "script"))
				}
				if status := s.reverts(s.serial, "from: one, to: /etc/other"); !status.Reverted {
					t.Fatalf("got %+v", status)
				}
				if status, err := s.Check(t.Context()); err != nil || status.Drift != alicesKeys {
					t.Fatalf("got %+v, %v", status, err)
				}

				remove()
				if status := s.places(way.entries...); status.Drift != "" {
					t.Errorf("the drift is %q", status.Drift)
				}
				s.has(alicesKeys, way.want)
			})
		}
	}
}

func TestAliceCannotStopHerRemovalWithHerFileInAFolderOfRoot(t *testing.T) {
	for name, entries := range map[string][]string{"dropped": nil, "absent": {"absent: true, to: " + alicesKeys}} {
		t.Run(name, func(t *testing.T) {
			s := newServerWithAlicesAccess(t)
			check(t, os.Chmod(s.root+"/alice", 0o755))
			s.places("from: one, mode: '0666', to: "+alicesKeys, "from: one, to: "+alicesSudo)
			obstacles["lease"](s)

			if status := s.places(entries...); status.Drift != alicesKeys {
				t.Errorf("got %+v", status)
			}
			s.has(alicesSudo, "")
		})
	}
}

func TestObstacleInAFolderOfRootFailsTheAttempt(t *testing.T) {
	s := newServerWithAlicesAccess(t)
	check(t, os.Chmod(s.root+"/alice", 0o755))
	obstacles["lease"](s)
	check(t, s.start(s.list(s.key, nil)))
	s.ends(online, "failed", 0)
}

func TestFailedPlacingNamesTheObstacleAndItsOwner(t *testing.T) {
	s := newServerWithAlice(t)
	check(t, syscall.Mkfifo(s.root+"/alice/pipe", 0o600))
	check(t, os.Mkdir(s.root+"/alice/folder", 0o755))
	check(t, os.Symlink("folder", s.root+"/alice/link"))
	s.places()

	for obstacle, path := range map[string]string{"pipe": "pipe", "folder": "folder", "link": "link/keys"} {
		check(t, os.Lchown(s.root+"/alice/"+obstacle, aliceID, aliceID))
		s.refuses(1, "54321", "from: one, to: /alice/"+path)
	}
}

// alice can mount a FUSE file system on her home folder, or on a file of hers. The kernel then refuses even root.
func TestAliceCannotLockRootOutOfHerHome(t *testing.T) {
	const mounted = "/etc/mounted"
	s := newServerWithAlice(t)
	s.places("from: one, to: "+alicesKeys, "from: one, to: "+alicesSudo, "from: one, owner: '54321', to: "+mounted)

	for path, kind := range map[string]int{"/alice": unix.S_IFDIR, mounted: unix.S_IFREG} {
		device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
		if err == nil {
			defer device.Close()
			options := fmt.Sprintf("fd=%d,rootmode=%o,user_id=%d,group_id=%[3]d", device.Fd(), kind, aliceID)
			err = unix.Mount("alice", s.root+path, "fuse", 0, options)
		}
		if err != nil {
			t.Skip("needs FUSE:", err)
		}
		defer unix.Unmount(s.root+path, unix.MNT_DETACH)
	}

	if status := s.places(); status.Drift != alicesKeys+", "+mounted {
		t.Errorf("got %+v", status)
	}
	s.has(alicesSudo, "")
}
