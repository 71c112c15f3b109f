//go:build unix

package executor_test

// This file takes back files that a package or another program has replaced while they were listed.

import (
	"crypto/md5"
	"fmt"
	"os"
	"testing"

	"pace-node/internal/format/terms"
)

// installs leaves /etc/tool as dpkg does. The package names it by way of a link, as with /lib for /usr/lib.
func (s *server) installs(content string, isConffile bool) {
	s.create("/etc/tool", content, os.Geteuid(), 0o755)
	os.Symlink("etc", s.root+"/alias")
	check(s.t, os.MkdirAll(s.root+"/var/lib/dpkg/info", 0o755))
	if sum := md5.Sum([]byte(content)); isConffile {
		s.create("/var/lib/dpkg/status", fmt.Sprintf("Conffiles:\n /alias/tool %x\n", sum), os.Geteuid(), 0o644)
	} else {
		s.create("/var/lib/dpkg/info/tool.md5sums", fmt.Sprintf("%x  alias/tool\n", sum), os.Geteuid(), 0o644)
	}
}

func TestNewerFileOfAPackageOutlastsItsEntry(t *testing.T) {
	const entry = "from: one, to: /etc/tool"
	for name, test := range map[string]struct {
		original, upgrade string
		isConffile        bool
		between           func(*server)
	}{
		"with the fix":   {original: "version 1", upgrade: "one\nversion 2"},
		"only the fix":   {original: "version 1", upgrade: "one"},
		"no original":    {upgrade: "version 2"},
		"a conffile":     {upgrade: "version 2", isConffile: true},
		"placed again":   {original: "version 1", upgrade: "version 2", between: func(s *server) { s.places(entry) }},
		"added again":    {upgrade: "version 2", between: func(s *server) { s.places(entry) }},
		"after a revert": {original: "version 1", upgrade: "version 2", between: func(s *server) { s.reverts(1) }},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t)
			if test.original != "" {
				s.installs(test.original, test.isConffile)
			}
			s.places(entry)
			s.installs(test.upgrade, test.isConffile)
			if test.between != nil {
				test.between(s)
				s.has("/etc/tool", "one")
			}

			if got := s.places().SideEffects; got.Discarded != "" || got.Unsettled != "" {
				t.Errorf("got %+v", got)
			}
			s.has("/etc/tool", test.upgrade)
			s.hasDrift("")
			if test.original != "" {
				s.hasSaved(test.original)
			}
		})
	}
}

func TestRevertUndoesACopyOfAPackagesFile(t *testing.T) {
	s := newServer(t)
	s.installs("one", true)
	s.overwrite("/etc/tool", "customized")
	s.reverts(0, "from: one, to: /etc/tool")
	s.has("/etc/tool", "customized")
}

func TestUserKeepsNoAccessWithAPackagesContent(t *testing.T) {
	s := newServerWithAlice(t)
	s.installs("default", true)
	s.overwrite("/etc/tool", "customized")
	s.places("from: one, to: /etc/tool, owner: '54321'")
	s.overwrite("/etc/tool", "default")
	s.places()
	s.has("/etc/tool", "customized")
	s.hasAccess("/etc/tool", 0, 0o755)
}

func TestRewrittenFileStaysButAnEditGoes(t *testing.T) {
	const entry, original = "from: rule, to: /etc/tool", "#!/bin/sh\nroot ALL\n"
	for name, test := range map[string]struct {
		content           string
		isRepaired, stays bool
	}{
		"a new version":   {content: "#!/bin/sh\nroot ALL\nversion 2\n", stays: true},
		"a binary":        {content: "\x00\nalice ALL\n", stays: true},
		"a comment":       {content: original + "# mine\nalice ALL\n"},
		"a changed line":  {content: "alice \t ALL # mine\n"},
		"a repaired edit": {content: "something else", isRepaired: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t)
			s.folder["rule"] = original + "alice ALL\n"
			s.installs(original, false)
			s.places(entry)
			s.overwrite("/etc/tool", test.content)
			if test.isRepaired {
				s.places(entry)
			}

			want, drift := original, ""
			if test.stays {
				want, drift = test.content, terms.UnlistedDrift+"/etc/tool"
			}
			if got := s.places().SideEffects; (got.Unsettled != "") != test.stays {
				t.Errorf("got %+v", got)
			}
			s.has("/etc/tool", want)
			s.hasDrift(drift)
		})
	}
}
