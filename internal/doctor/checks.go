package doctor

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"pace-node/internal/formation"
)

const (
	runDoctor = "sudo pacectl doctor"
	install   = "sudo pace-node --install-service"
	setSeed   = install + " --fleet-seed=HOST"
	syncClock = "sudo timedatectl set-ntp true"

	// clockSlack is the clock difference that leases tolerate.
	clockSlack = 30 * time.Second
)

// Checks lists the checks of this machine.
var Checks = []Check{
	{"node", "whether the node runs", checkNode, nil},
	{"state-directory", "permissions and files", checkState, []string{"state-dir-lost", "formation-move-refused"}},
	{"disk", "free space", checkDisk, []string{"state-dir-nearly-full", "consensus-store-unwritable"}},
	{"ports", "whether the node can open its ports", checkPorts, []string{"admin-endpoint-off"}},
	{"interfaces", "where beacons are sent", checkInterfaces, []string{"discovery-no-interface", "beacons-failing"}},
	{"discovery", "whether other machines are heard", checkDiscovery,
		[]string{"nobody-heard", "peers-never-authenticated", "wire-version-seen"}},
	{"firewall", "whether the firewall allows the node's ports", checkFirewall, nil},
	{"clock", "the date and time", checkClock, []string{"clock-skewed"}},
	{"seeds", "whether seeds answer", checkSeeds, []string{"seed-failing"}},
	{"nat", "the address that other machines see", checkNAT, nil},
	{"voters", "whether enough voters answer", checkVoters,
		[]string{"single-voter-fleet", "two-voter-fleet", "promotion-stalled", "fleet-unreachable"}},
	{"fleet", "membership and the node's other warnings", checkFleet, nil},
}

func checkNode(f *Facts) []Finding {
	switch s := f.Silent; {
	case f.Node != nil:
		return passed("The node is running version " + f.Node.Version)
	case s.Forbidden:
		return found(Unknown, "This account is not allowed to talk to the node", runDoctor)
	case s.Service == "":
		return found(Problem, "The node is not running, and no service is installed", install)
	case s.Running:
		return found(Problem, "The service "+s.Service+" is running but does not answer: "+s.Err, s.Log)
	default:
		return found(Problem, "The service "+s.Service+" is not running", s.Start)
	}
}

func checkState(f *Facts) []Finding {
	switch s := f.State; {
	case s.Unknown != "":
		return found(Unknown, "Cannot check the state directory: "+s.Unknown, runDoctor)
	case s.Refused != "":
		return found(Problem, "The node cannot use its state: "+s.Refused, s.Remedy)
	case s.Absent:
		return passed("The first start will create the state directory")
	}
	return passed("The state directory's permissions and files are OK")
}

func checkDisk(f *Facts) []Finding {
	s := f.State
	free := fmt.Sprintf("%d MiB of %d MiB are free", s.Free>>20, s.Size>>20)
	switch {
	case s.Size == 0:
		return found(Unknown, "Cannot measure the free disk space", "")
	case s.Low:
		return found(Problem, "The disk is nearly full: "+free, "df -h {folder}", s.Path)
	}
	return passed("The disk has enough space: " + free)
}

func checkPorts(f *Facts) (out []Finding) {
	for _, p := range f.Ports {
		port := fmt.Sprintf("%s port %d (--%s)", strings.ToUpper(p.Proto), p.Number, p.Flag)
		switch {
		case p.Taken:
			out = append(out, found(Problem, port+" is in use by "+cmp.Or(p.Holder, "another program"),
				"sudo ss -ltunp sport = :{port}", fmt.Sprint(p.Number))...)
		case p.Err != "":
			out = append(out, found(Problem, port+" cannot be opened: "+p.Err, "pace-node --print-surfaces")...)
		}
	}
	if out == nil {
		return passed("No other program uses the node's ports")
	}
	return out
}

func checkClock(f *Facts) []Finding {
	if f.Now.Unix() < int64(formation.EarliestCreated) {
		return found(Problem, "The date is wrong: "+f.Now.UTC().Format(time.DateOnly), syncClock)
	}
	if f.Node == nil || len(f.Node.Sessions) == 0 {
		return passed("The date is plausible")
	}
	differing := 0
	for _, s := range f.Node.Sessions {
		if s.ClockAhead.Abs() <= clockSlack {
			continue
		}
		if differing++; 2*differing >= len(f.Node.Sessions) {
			return clockDiffers(s.Address, s.ClockAhead)
		}
	}
	return passed("The clock agrees with most connected machines")
}

func clockDiffers(host string, by time.Duration) []Finding {
	detail := fmt.Sprintf("The clocks of this machine and %s differ by %s", host, by.Abs().Round(time.Second))
	return found(Warning, detail, syncClock)
}

func checkVoters(f *Facts) []Finding {
	n := f.Node
	if n == nil || n.VotersTotal == 0 {
		return nil
	}
	count := fmt.Sprintf("%d of %d voters answer", n.VotersHeard, n.VotersTotal)
	if !n.Leader && n.VotersHeard <= n.VotersTotal/2 {
		return found(Problem, "Only "+count+". Start the others, or recover if they are lost for good",
			"pacectl recover")
	}
	return passed(count)
}

func checkFleet(f *Facts) []Finding {
	switch n := f.Node; {
	case n == nil:
		return nil
	case n.Approver != "":
		return found(Notice, "This machine is waiting for approval", "On {leader}: pacectl approve", n.Approver)
	case n.Joins != "":
		return found(Notice, "The fleet at "+n.Joins+" has not answered the join request yet",
			"pacectl doctor {host}", n.Joins)
	case n.alone():
		return passed("This is the only machine in its fleet")
	default:
		return passed(fmt.Sprintf("This machine is a %s in a fleet of %d", n.Mode, n.Members))
	}
}
