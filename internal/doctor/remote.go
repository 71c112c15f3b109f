package doctor

import (
	"fmt"
	"slices"
	"time"

	"pace-node/internal/wire"
)

// Remote describes another machine as seen from this one.
type Remote struct {
	Host, Port string

	// The steps of a connection. The first error ends the examination.
	NameErr, ConnectErr, TLSErr, AnswerErr string
	Stalled                                bool // TLSErr or AnswerErr is a timeout

	Key, Name, Version string
	Cluster, State     string
	Leader             string // an id; "" if it knows no leader
	Members            uint64
	Wire               []int         // the protocol versions that it speaks
	ClockAhead         time.Duration // its clock minus this one
	Raft, RaftErr      string        // its consensus endpoint, if any, and why that is unreachable
	UDP                bool          // it answered a beacon

	OwnCluster, OwnVersion string // of the local node, if one runs
}

// RemoteCheck is one health check of another machine.
type RemoteCheck struct {
	Name, Looks string
	Run         func(r *Remote) []Finding
}

// RemoteChecks lists the checks of another machine. Each one runs only if the earlier ones found no problem.
var RemoteChecks = []RemoteCheck{
	{"name", "whether the name resolves", checkName},
	{"tcp", "whether the node's port is open", checkTCP},
	{"identity", "whether pace-node answers", checkIdentity},
	{"version", "whether the versions are compatible", checkVersion},
	{"clock", "whether the clocks agree", checkRemoteClock},
	{"udp", "whether discovery reaches it", checkUDP},
	{"consensus", "whether its consensus port is open", checkRaft},
	{"fleet", "its fleet", checkRemoteFleet},
}

const doctorThere = "On {host}: " + runDoctor

// ExamineRemote checks another machine. It returns the worst findings first.
func ExamineRemote(r *Remote) (out []Finding) {
	for _, c := range RemoteChecks {
		for _, f := range c.Run(r) {
			f.Check = c.Name
			out = append(out, f)
		}
		if Worst(out) == Problem {
			break
		}
	}
	return worstFirst(out)
}

func checkName(r *Remote) []Finding {
	if r.NameErr != "" {
		return found(Problem, "Name not found: "+r.NameErr, "nslookup {host}", r.Host)
	}
	return passed("The address is known")
}

func checkTCP(r *Remote) []Finding {
	if r.ConnectErr != "" {
		detail := "TCP port " + r.Port + " is unreachable: " + r.ConnectErr + ". Check the firewall on both machines"
		return found(Problem, detail, doctorThere, r.Host)
	}
	return passed("TCP port " + r.Port + " is open")
}

func checkIdentity(r *Remote) []Finding {
	switch {
	case r.Stalled:
		return found(Problem, "The connection opens, then stalls. If large packets are lost, lower the MTU",
			"ping -c 3 -s 1472 {host}", r.Host)
	case r.TLSErr != "":
		return found(Problem, "The program on port "+r.Port+" is not pace-node, or refuses this machine: "+r.TLSErr,
			doctorThere, r.Host)
	case r.AnswerErr != "":
		return found(Problem, "The node does not answer: "+r.AnswerErr, doctorThere, r.Host)
	}
	return passed("The machine is " + r.Name + ", with the key " + r.Key)
}

func checkVersion(r *Remote) []Finding {
	runs := "The machine runs version " + r.Version
	switch {
	case !slices.Contains(r.Wire, wire.ProtocolVersion):
		return found(Problem, runs+", which is incompatible. Upgrade the older machine", "pace-node --version")
	case r.OwnVersion != "" && r.OwnVersion != r.Version:
		return found(Notice, runs+", and this one runs "+r.OwnVersion, "")
	}
	return passed(runs)
}

func checkRemoteClock(r *Remote) []Finding {
	if r.ClockAhead.Abs() > clockSlack {
		return clockDiffers(r.Host, r.ClockAhead)
	}
	return passed("The clocks agree")
}

func checkUDP(r *Remote) []Finding {
	if !r.UDP {
		return found(Notice, "UDP port 6681 does not answer, so joining needs a seed", doctorThere, r.Host)
	}
	return passed("UDP port 6681 answers")
}

func checkRaft(r *Remote) []Finding {
	switch {
	case r.Raft == "":
		return passed("A learner needs no consensus port")
	case r.RaftErr != "":
		return found(Warning, "The consensus port "+r.Raft+" is unreachable: "+r.RaftErr, doctorThere, r.Host)
	}
	return passed("The consensus port " + r.Raft + " is open")
}

func checkRemoteFleet(r *Remote) []Finding {
	const statusThere = "On {host}: pacectl status"
	switch {
	case r.State == wire.StatePending.String():
		return found(Notice, "The machine is trying to join a fleet", statusThere, r.Host)
	case r.Leader == "":
		return found(Warning, "The machine's fleet has no leader", statusThere, r.Host)
	case r.OwnCluster != "" && r.OwnCluster != r.Cluster:
		return found(Notice, "The machine is in another fleet, "+r.Cluster, "")
	}
	return passed(fmt.Sprintf("The machine is in a fleet of %d", r.Members))
}
