//go:build linux

package packages

import (
	"os"
	"strings"
	"testing"
)

// The service is enabled and started by the first try that succeeds, and by no other.
func TestSecondTryFinishesTheInstall(t *testing.T) {
	const pacectl = "#!/bin/sh\ngrep -q good\n"
	const systemctl = `#!/bin/sh
echo "systemctl $*" >>"$SCRATCH/log"
case "$*" in
*preset*) : >"$SCRATCH/enabled" ;;
*is-enabled*) [ -e "$SCRATCH/enabled" ] ;;
esac
`
	formats := []struct{ script, first, again, upgrade, enable string }{
		{"deb/postinst", "configure", "configure", "configure 0.0.1-1", "helper enable"},
		{"rpm/post", "1", "2", "2", "preset"},
	}
	// Each try has its variables. Only the last try may start the service.
	for name, tries := range map[string][]string{
		"a corrected seed":    {"PACE_FLEET_SEED=bad", "PACE_FLEET_SEED=bad", "PACE_FLEET_SEED=alder"},
		"a dropped seed":      {"PACE_FLEET_SEED=bad", ""},
		"a corrected invite":  {"PACE_JOIN=bad", "", "PACE_JOIN=good"},
		"a forgotten pin":     {"PACE_FLEET_ID=a@b PACE_NAME=bad", "PACE_NAME=birch", "PACE_FLEET_ID=a@b"},
		"a pin that is ended": {"PACE_FLEET_ID=bad", "", "PACE_FLEET_ID=none"},
		"a pin for an invite": {"PACE_JOIN=bad", "PACE_JOIN=none", "", "PACE_JOIN=none PACE_FLEET_ID=a@b"},
	} {
		for _, format := range formats {
			s := newScratch(t)
			s.write(booted, "")
			s.write("usr/bin/pacectl", pacectl)
			s.write("fake/systemctl", systemctl)

			argument := format.first
			for i, variables := range tries {
				status, called, output := s.run(format.script, strings.Fields(variables), argument)
				last := i == len(tries)-1
				enables, starts := strings.Contains(called, format.enable), strings.Contains(called, " restart")
				failed := hasFailed(format.script, status, output)
				if failed == last || (last && status != 0) || enables != last || starts != last {
					t.Errorf("%s, %s, try %d: status %d, enables %v, starts %v\n%s",
						format.script, name, i+1, status, enables, starts, output)
				}
				argument = format.again
			}

			status, called, _ := s.run(format.script, nil, strings.Fields(format.upgrade)...)
			if status != 0 || strings.Contains(called, " restart") {
				t.Errorf("%s, %s: a later upgrade has status %d, and calls %s", format.script, name, status, called)
			}
		}
	}
}

// unstartable returns a machine whose service does not start.
func unstartable(t *testing.T) *scratch {
	s := newScratch(t)
	s.write(booted, "")
	s.write("fail/deb-systemd-invoke-restart", "")
	s.write("fail/systemctl-restart", "")
	return s
}

func TestEveryTryFailsUntilTheServiceStarts(t *testing.T) {
	const aptSettings = "etc/apt/apt.conf.d/99pace-node-unfinished"
	for _, arguments := range []string{"configure", "configure 0.0.1-1"} {
		s := unstartable(t)
		s.write("state", "failed")
		s.write("etc/apt/apt.conf.d/other", "")
		for _, variables := range []string{"", "", "PACE_NAME=birch", "PACE_BUNDLE=1 PACE_NAME=birch"} {
			status, _, output := s.run("deb/postinst", strings.Fields(variables), strings.Fields(arguments)...)
			if status == 0 || !strings.Contains(output, "dpkg -") || s.read(aptSettings) == "" {
				t.Errorf("%s with %q: status %d\n%s", arguments, variables, status, output)
			}
		}

		os.RemoveAll(s.dir + "/fail")
		status, called, _ := s.run("deb/postinst", nil, strings.Fields(arguments)...)
		if status != 0 || !strings.HasSuffix(called, start) || s.read(aptSettings) != "" {
			t.Errorf("%s after the fix: status %d, calls %s", arguments, status, called)
		}
	}
}

// An older version takes over in a downgrade, and does not know the file.
func TestFailedInstallLeavesNoAptSettingsToAnotherVersion(t *testing.T) {
	const aptSettings = "etc/apt/apt.conf.d/99pace-node-unfinished"
	for _, arguments := range []string{"upgrade 0.0.1-1", "remove"} {
		s := newScratch(t)
		s.write(aptSettings, "unfinished")
		status, _, _ := s.run("deb/prerm", nil, strings.Fields(arguments)...)
		if status != 0 || s.read(aptSettings) != "" {
			t.Errorf("%s: status %d, and the file has %q", arguments, status, s.read(aptSettings))
		}
	}
}

// The deb fails if the program refuses a step. The rpm only prints the error.
func TestRefusedStep(t *testing.T) {
	for _, c := range []struct {
		script, arguments, flag string
		status                  int
		restarts                bool
	}{
		{"deb/postinst", "configure", "--check-variables", 78, false},
		{"deb/postinst", "configure 0.0.1-1", "--check-variables", 78, false},
		{"deb/postinst", "configure", "--open-firewall", 1, true},
		{"deb/postinst", "configure 0.0.1-1", "--open-firewall", 1, true},
		{"deb/postinst", "configure", "--check-invite", 78, true},
		{"rpm/post", "1", "--check-variables", 0, false},
		{"rpm/postun", "1", "--check-variables", 0, false},
		{"rpm/post", "1", "--open-firewall", 0, true},
		{"rpm/post", "1", "--check-invite", 0, true},
	} {
		s := newScratch(t)
		s.write(booted, "")
		s.write("state", "active")
		s.write("usr/bin/pace-node", "#!/bin/sh\n[ $1 != "+c.flag+" ] || exit 78\n")

		status, called, output := s.run(c.script, nil, strings.Fields(c.arguments)...)
		if status != c.status || strings.Contains(called, "restart") != c.restarts ||
			!strings.Contains(output, "Fix the cause") || strings.Contains(output, "installed.") {
			t.Errorf("%+v: status %d, calls %s\n%s", c, status, called, output)
		}
	}
}

func TestCorrectionReplacesOnlyWhatAFailedTryHasStored(t *testing.T) {
	const file = "etc/default/pace-node"
	for script, arguments := range map[string][]string{
		"deb/postinst": {"configure", "configure 0.0.1-1"}, "rpm/post": {"1", "2"},
	} {
		s := unstartable(t)
		retry := func(variables string, want ...string) {
			t.Helper()
			_, _, output := s.run(script, strings.Fields(variables), strings.Fields(arguments[1])...)
			for _, line := range want {
				if !strings.Contains(s.read(file), line+"\n") {
					t.Errorf("%s with %s: the settings lack %s\n%s%s", script, variables, line, s.read(file), output)
				}
			}
		}
		s.write(file, "PACE_NAME=\"mine\"\n")
		s.run(script, strings.Fields("PACE_NAME=mine PACE_FLEET_ID=typo PACE_LISTEN=:1 PACE_SSH_PORT=1"), arguments[0])

		retry("PACE_NAME=other PACE_FLEET_ID=a@b PACE_SSH_PORT=2", `PACE_NAME="mine"`, `PACE_FLEET_ID="a@b"`)
		retry("PACE_NAME=none PACE_FLEET_ID= PACE_LISTEN=none",
			`PACE_NAME="mine"`, `PACE_FLEET_ID="a@b"`, `PACE_LISTEN=""`)

		// An edit stays, even if an earlier try had the same value.
		s.write(file, strings.Replace(s.read(file), `PACE_SSH_PORT="2"`, `PACE_SSH_PORT="1"`, 1))
		retry("PACE_SSH_PORT=3", `PACE_SSH_PORT="1"`)

		// Once the service has started, all values stay.
		os.RemoveAll(s.dir + "/fail")
		retry("PACE_LISTEN=:2", `PACE_LISTEN=":2"`)
		retry("PACE_LISTEN=:3", `PACE_LISTEN=":2"`)
	}
}
