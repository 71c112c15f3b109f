package doctor

import (
	"regexp"

	"pace-node/internal/executor/trust"
)

// "pacectl debug" writes a zip archive. These files in it hold the output of the system's tools.
const (
	versionsFile = "versions.txt"
	serviceFile  = "service.txt"
	firewallFile = "firewall.txt"
	logFile      = "log.txt"
)

// logEntries is how many of a log's newest entries a report has.
const logEntries = "2000"

// tool is a command of the operating system whose output goes into a report. It must change nothing.
//
// Add no command that prints an environment or a command line, such as "systemctl status", "systemctl cat" or "sc qc".
// Those may hold a proxy's password or a helper's token, which the report's filter for secrets cannot recognize.
type tool struct {
	file    string
	command []string
	keep    *regexp.Regexp // the lines to keep; nil keeps all
}

// into returns a tool whose whole output goes into one of the report's files.
func into(file string, command ...string) tool { return tool{file: file, command: command} }

// toolsFor lists the tools of an operating system. service is the name of the node's service.
func toolsFor(goos, service string) []tool {
	switch goos {
	case "windows":
		return windowsTools(service)
	case "darwin":
		return macTools(service)
	}
	return linuxTools(service)
}

func linuxTools(service string) []tool {
	const properties = "--property=Id,LoadState,UnitFileState,ActiveState,SubState,Result,NRestarts," +
		"ExecMainStatus,ExecMainStartTimestamp,DropInPaths"

	return []tool{
		into(versionsFile, "uname", "-srvm"),
		into(versionsFile, "cat", "/etc/os-release"),
		into(versionsFile, "systemctl", "--version"),

		// ServiceUnit and SocketUnit belong to the executor.
		into(serviceFile, "systemctl", "show", properties, service, trust.ServiceUnit, trust.SocketUnit),

		into(firewallFile, "firewall-cmd", "--list-all"),
		into(firewallFile, "ufw", "status", "verbose"),
		into(firewallFile, "nft", "list", "ruleset"),
		into(firewallFile, "iptables", "-S"),

		// --identifier keeps only the lines of pace-node and systemd. Scripts and helpers can log in these units too.
		into(logFile, "journalctl", "--no-pager", "-o", "short-iso", "--lines="+logEntries,
			"--unit="+service, "--unit="+trust.ServiceUnit, "--identifier=pace-node", "--identifier=systemd"),
		into(logFile, "tail", "-n", logEntries, "/var/log/"+service+".err"), // the log on a system without systemd
	}
}

func macTools(service string) []tool {
	job := into(serviceFile, "launchctl", "print", "system/"+service)
	// launchctl also prints the job's arguments and environment, so keep only the lines that are known to be harmless.
	job.keep = regexp.MustCompile(
		`^\t(path|state|job state|program|runs|pid|last exit code|last exit reason|last terminating signal) = `)

	return []tool{
		into(versionsFile, "sw_vers"),
		into(versionsFile, "uname", "-srvm"),
		into(versionsFile, "pkgutil", "--pkg-info", "io.pace.node"),

		job,

		into(firewallFile, macFirewall, "--getglobalstate"),
		into(firewallFile, macFirewall, "--getblockall"),
		into(firewallFile, macFirewall, "--listapps"),
		into(firewallFile, "pfctl", "-s", "rules"),

		into(logFile, "tail", "-n", logEntries, "/var/log/pace-node.log"),
		into(logFile, "tail", "-n", "200", "/var/log/pace-node-install.log"),
	}
}

// The registry keys with the rules of Windows Defender Firewall.
const (
	localRulesKey  = `HKLM\SYSTEM\CurrentControlSet\Services\SharedAccess\Parameters\FirewallPolicy\FirewallRules`
	groupPolicyKey = `HKLM\SOFTWARE\Policies\Microsoft\WindowsFirewall`
	intuneKey      = `HKLM\SYSTEM\CurrentControlSet\Services\SharedAccess\Parameters\FirewallPolicy\Mdm`
)

func windowsTools(service string) []tool {
	// events prints the newest count entries of an event log that match query. /rd:true puts the newest first.
	events := func(log, query, count string) tool {
		return into(logFile, "wevtutil", "qe", log, "/q:"+query, "/c:"+count, "/rd:true", "/f:text")
	}
	// Windows reports a service's crashes and timeouts under its display name.
	const aboutService = "*[System[Provider[@Name='Service Control Manager']] and EventData[Data='Pace fleet node']]"

	return []tool{
		into(versionsFile, "cmd", "/d", "/c", "ver"),

		into(serviceFile, "sc", "query", service),
		into(serviceFile, "sc", "qfailure", service),

		into(firewallFile, "netsh", "advfirewall", "show", "allprofiles"),
		// Read the firewall's rules from the registry, because netsh translates them into the system's language.
		into(firewallFile, "reg", "query", localRulesKey),
		into(firewallFile, "reg", "query", groupPolicyKey, "/s"),
		into(firewallFile, "reg", "query", intuneKey, "/s"),

		events("Application", "*[System[Provider[@Name='"+service+"']]]", logEntries),
		events("System", aboutService, "50"),
	}
}
