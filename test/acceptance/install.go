//go:build packages

package acceptance

import "pace-node/test/bundletest"

// These steps need a real Mac or a real Windows. On Linux and under Wine, the package tests cover what they can.

// failToStart checks that no installer believes launchd, which calls a dying daemon running.
func (s *scenario) failToStart() {
	s.run(s.Target, s.node, "--uninstall-service") // Beside a running node, the address would not be stored.

	s.fails(s.node, "--install-service", "--listen=192.0.2.1:6674") // No machine has this address.
	s.fails(s.install(s.Target.Upload(s.installed), nil)...)

	s.run(s.Target, s.node, "--install-service", "--listen=none")
	s.run(s.Target, s.pacectl, "node")
	s.run(s.Target, s.install(s.Target.Upload(s.installed), nil)...)
}

func (s *scenario) changeSettingInARun() {
	for _, name := range []string{"third-name", "second-name"} {
		rename := s.command([]string{"pace-node", "--install-service", "--name=" + name})
		s.await(s.Leader, "2 online", "status")
		s.Leader.Exec(rename...) // The restart ends the command, so its result is unknown.
		s.await(s.Leader, `"name":"`+name+`"`, "show", s.id, "--json")
		s.await(s.Leader, "changed nothing", rename...)
	}
}

// refuseUsersConfig offers one file twice, and changes only who may write to it.
// The file must be in a safe folder, because a user's folder or a temporary one is refused anyway.
func (s *scenario) refuseUsersConfig() {
	source := s.Target.Upload(bundletest.Folder(s.t, map[string]string{"node.yaml": "{}"}))

	var file string
	var protect []string
	if s.onRealWindows() {
		const folder = `C:\Program Files\Pace Settings`
		file = folder + `\node.yaml`
		s.run(s.Target, "xcopy", "/i", source, folder) // The copy inherits the access list of Program Files.
		s.run(s.Target, "icacls", file, "/grant", usersGroup+":M")
		protect = []string{"icacls", file, "/reset"}
	} else {
		const folder = "/Library/Pace"
		file = folder + "/node.yaml"
		s.run(s.Target, "install", "-d", "-m", "755", folder)
		s.run(s.Target, "install", "-m", "644", "-o", "_www", source+"/node.yaml", file)
		protect = []string{"chown", "root", file}
	}

	install := []string{s.node, "--install-service", "--config=" + file}
	s.contains(s.fails(install...), "can change "+file)

	// Control: the same file is accepted once only administrators can change it.
	s.run(s.Target, protect...)
	s.run(s.Target, install...)
	s.run(s.Target, s.node, "--install-service", "--config=none")
}

func (s *scenario) refuseTruncatedInvite() {
	s.fails(s.install(s.Target.Upload(s.Old), []string{"PACE_JOIN=pace1-AAAA"})...)
	s.await(s.Target, "invite", "wevtutil", "qe", "Application", "/q:*[System[Provider[@Name='PaceNode']]]")
}

// usersGroup names the group Users for icacls, in every language.
const usersGroup = "*S-1-5-32-545"

// usersFolder is a folder that every user may change.
const usersFolder = `C:\pace-usb`

func (s *scenario) copyProgramToUsersFolder() {
	s.run(s.Target, "cmd", "/c", "mkdir", usersFolder)
	s.run(s.Target, "icacls", usersFolder, "/grant", usersGroup+":(OI)(CI)M")
	s.run(s.Target, "cmd", "/c", "copy", s.node, usersFolder)
}

// installWithHelpers installs without the msi. The machine founds a fleet of its own, and so runs the helper itself.
func (s *scenario) installWithHelpers() {
	const (
		program = usersFolder + `\pace-node.exe`
		folder  = `C:\Program Files\Pace Helpers`
		values  = `C:\ProgramData\pace-node\provisioned\current\configuration.json`
	)
	scripts := s.Target.Upload(bundletest.Folder(s.t, map[string]string{
		"helper.cmd": `@echo {"configuration":{"site":"%~1"}}` + "\r\n",
		// The answer is wider than a console, and must not be wrapped.
		"helper.ps1": "$machine = [Console]::In.ReadToEnd() | ConvertFrom-Json\r\n" +
			"if (-not $machine.identity) { throw 'no input' }\r\n" +
			"@{ configuration = @{ site = $args[0] * 50 } } | ConvertTo-Json\r\n",
	}))
	s.run(s.Target, "xcopy", "/i", scripts, folder)
	s.run(s.Target, "xcopy", "/i", scripts, usersFolder)
	purge := []string{program, "--uninstall-service", "--purge", "--yes"}
	s.run(s.Target, purge...)

	for _, name := range []string{`\helper.cmd`, `\helper.ps1`} {
		s.contains(s.fails(program, "--install-service", "--provision-helper="+usersFolder+name), "can change")
		s.run(s.Target, program, "--install-service", "--discovery=", "--provision-helper="+folder+name+` "New York"`)
		s.contains(s.run(s.Target, "sc", "qc", "PaceNode"), s.node)
		s.await(s.Target, "New York", "cmd", "/c", "type", values)
		s.run(s.Target, purge...)
	}
}

// failOverBareInstall makes the msi fail after it has replaced the program. Wine cannot roll that back.
func (s *scenario) failOverBareInstall() {
	const program = usersFolder + `\pace-node.exe`
	s.run(s.Target, program, "--install-service", "--discovery=")

	// The msi does not validate a stored setting before it begins.
	s.run(s.Target, "reg", "add", `HKLM\Software\Pace\Node`, "/v", "PACE_LOG_LEVEL", "/d", "nonsense", "/f")
	s.fails(s.install(s.Target.Upload(s.New), nil)...)
	for _, probe := range s.probes {
		s.run(s.Target, probe...)
	}

	s.run(s.Target, s.node, "--install-service", "--log-level=none")
	s.awaitVersion(s.version)
	s.run(s.Target, program, "--uninstall-service", "--purge", "--yes")
}

// fails runs a command on the target that must fail, and returns its output.
func (s *scenario) fails(args ...string) string {
	s.t.Helper()
	output, ok := s.Target.Exec(args...)
	if ok {
		s.t.Fatalf("%q succeeded:\n%s", args, output)
	}
	return output
}
