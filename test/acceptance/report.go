//go:build packages

package acceptance

import (
	"archive/zip"
	"bytes"
	"io/fs"
	"strings"
)

// fakeCrash writes to the file that takes the Windows service's panics, while the service has it open.
const fakeCrash = `$path = $env:SystemRoot + '\System32\config\systemprofile\AppData\Local\PaceNode.crash'
$file = [IO.StreamWriter]::new([IO.File]::Open($path, 'Open', 'Write', 'ReadWrite'))
$file.WriteLine('panic: only a test')
$file.Close()`

// onRealWindows reports whether the target has the Event Log and PowerShell.
func (s *scenario) onRealWindows() bool { return s.script == "apply.cmd" && !s.Wine }

// leaveCrashReport makes the next kill look like a panic. Only Windows needs a file for that.
func (s *scenario) leaveCrashReport() {
	if s.onRealWindows() {
		s.run(s.Target, "powershell", "-NoProfile", "-Command", strings.ReplaceAll(fakeCrash, "\n", "; "))
	}
}

// writeReport checks that pacectl debug can read this system's version, service manager, firewall and log.
func (s *scenario) writeReport() {
	s.run(s.Target, s.pacectl, "debug", s.report.path)
	data, err := s.Target.Download(s.report.path)
	s.check(err)
	archive, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	s.check(err)

	files := map[string]string{}
	for _, file := range archive.File {
		content, err := fs.ReadFile(archive, file.Name)
		s.check(err)
		files[file.Name] = string(content)

		for _, private := range []string{strings.TrimPrefix(s.invite, "PACE_JOIN="), failingOutput} {
			if strings.Contains(files[file.Name], private) {
				s.t.Errorf("%s contains %q:\n%s", file.Name, private, content)
			}
		}
	}

	s.contains(files["settings.txt"], s.Seed)
	s.contains(files["node.json"], s.id)
	s.contains(files["goroutines.txt"], "pace-node/internal/node")
	s.contains(files["versions.txt"], s.report.version)
	s.contains(files["service.txt"], s.report.running)
	if s.Wine { // It has no firewall, and keeps no Event Log.
		return
	}

	s.contains(files["firewall.txt"], s.report.firewall)
	s.contains(files["log.txt"], "apply exited with status 7")
	if s.onRealWindows() {
		s.contains(files["log.txt"], "panic: only a test")
	}
}

// report says where pacectl debug writes on a system, and what that system's tools print into it.
type report struct {
	path                       string
	version, running, firewall string
}

var (
	linuxReport = report{
		path: "/root/pace-report.zip", version: "PRETTY_NAME=", running: "ActiveState=active", firewall: "nft list",
	}
	windowsReport = report{
		path: `C:\pace-report.zip`, version: "Microsoft Windows",
		running: "RUNNING", firewall: "PaceNode node tcp/6674",
	}
	macReport = report{
		path: "/var/root/pace-report.zip", version: "ProductVersion",
		running: "state = running", firewall: "Firewall is",
	}
)
