//go:build linux

package lab

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// View says how current a node's answer is.
type View struct {
	Mode            string
	Leads           bool
	Epoch, Revision uint64
}

// Status is the output of pacectl node.
type Status struct {
	ID         string `json:"node_id"`
	Key        string `json:"public_key"`
	Mode       string
	View       View
	Endpoints  struct{ Advertised string }
	Discovery  struct{ Answering string }
	Conditions []struct{ ID string }
}

// Has reports whether a health check is raised.
func (s Status) Has(check string) bool {
	return slices.Contains(s.Conditions, struct{ ID string }{check})
}

// Fleet is the output of pace-node --cluster-status.
type Fleet struct {
	ID       string `json:"cluster"`
	Created  uint64
	View     View
	Members  []Member
	Settings []struct{ Name, Value string }
}

// Member is a machine in a Fleet.
type Member struct {
	ID, Key, Name, Role string
	Provisioning        string
	Push                int
	Status              string
	Arrived             bool
}

// Member returns the machine with that name, or the zero value.
func (f Fleet) Member(name string) Member {
	for _, m := range f.Members {
		if m.Name == name {
			return m
		}
	}
	return Member{}
}

// AllHaveBundle reports whether every machine has applied some bundle.
func (f Fleet) AllHaveBundle() bool {
	return !slices.ContainsFunc(f.Members, func(m Member) bool { return m.Push == 0 })
}

// Requests is the output of pace-node --enroll-list.
type Requests struct {
	Rows []struct{ ID, Key, Name, Decision string }
}

// Query runs a command with --json, and decodes its output.
func Query[D any](n *Node, args ...string) (document D, err error) {
	out, err := n.Try(append(args, "--json")...)
	if err == nil {
		err = json.Unmarshal([]byte(out), &document)
	}
	return document, err
}

// Poll repeats a Query until its output meets a condition. The node must keep running.
func Poll[D any](n *Node, command, what string, condition func(D) bool) (document D) {
	n.t.Helper()
	Until(n.t, n.Name+" "+what, func() (bool, any) {
		if !n.Running() {
			n.t.Fatalf("%s exited with status %d", n.Name, n.Wait())
		}
		var err error
		if document, err = Query[D](n, command); err != nil {
			return false, err
		}
		return condition(document), document
	})
	return document
}

// Await waits until the node's status meets a condition.
func (n *Node) Await(what string, condition func(Status) bool) Status {
	n.t.Helper()
	return Poll(n, "node", what, condition)
}

// AwaitFleet waits until the node's copy of the fleet's state meets a condition.
func (n *Node) AwaitFleet(what string, condition func(Fleet) bool) Fleet {
	n.t.Helper()
	return Poll(n, "--cluster-status", what, condition)
}

// Status returns the node's status.
func (n *Node) Status() Status { return n.Await("answers", func(Status) bool { return true }) }

// Fleet returns the node's copy of the fleet's state.
func (n *Node) Fleet() Fleet { return n.AwaitFleet("answers", func(Fleet) bool { return true }) }

// Becomes waits for a mode.
func (n *Node) Becomes(mode string) {
	n.t.Helper()
	n.Await("becomes "+mode, func(s Status) bool { return s.Mode == mode })
}

// Raises waits until a health check is raised.
func (n *Node) Raises(check string) {
	n.t.Helper()
	n.Await("raises "+check, func(s Status) bool { return s.Has(check) })
}

// Clears waits until a health check is not raised.
func (n *Node) Clears(check string) {
	n.t.Helper()
	n.Await("clears "+check, func(s Status) bool { return !s.Has(check) })
}

// Metric returns one series, such as name{label="value"}. The series must exist.
func (n *Node) Metric(series string) float64 {
	n.t.Helper()
	value, err := n.TryMetric(series)
	Check(n.t, err)
	return value
}

// TryMetric is Metric for a node that may not answer.
func (n *Node) TryMetric(series string) (float64, error) {
	status, body := n.Host.Get("http://" + n.Admin + "/metrics")
	_, rest, _ := strings.Cut(body, "\n"+series+" ")
	text, _, _ := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return 0, fmt.Errorf("%s has no metric %s: status %d: %.200s", n.Name, series, status, body)
	}
	return value, nil
}

// AwaitMetric waits until a series is at least minimum.
func (n *Node) AwaitMetric(series string, minimum float64) {
	n.t.Helper()
	Until(n.t, fmt.Sprintf("%s of %s reaches %v", series, n.Name, minimum), func() (bool, any) {
		value := n.Metric(series)
		return value >= minimum, value
	})
}

// Found starts a node that later nodes will ask to join.
func (n *Node) Found() *Node {
	n.t.Helper()
	n.Start()

	// The older fleet wins, and age counts in whole seconds.
	time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
	return n
}

// Asks waits until the leader lists the node's join request, and returns it as ID@KEY.
func (n *Node) Asks(leader *Node) (request string) {
	n.t.Helper()
	Poll(leader, "--enroll-list", "lists "+n.Name, func(list Requests) bool {
		for _, row := range list.Rows {
			if row.Name == n.Name && row.Decision == "waiting" {
				request = row.ID + "@" + row.Key
			}
		}
		return request != ""
	})
	return request
}

// Join starts the node if needed, approves it, and waits until it follows the leader.
func (n *Node) Join(leader *Node) *Node {
	n.t.Helper()
	if !n.Running() {
		n.Start()
	}

	// If an election interrupts an approval, it may still take effect. Repeating it is then refused.
	request := n.Asks(leader)
	Until(n.t, leader.Name+" approves "+n.Name, func() (bool, any) {
		_, err := leader.Try("--enroll-approve=" + request)
		return err == nil || strings.HasPrefix(request, leader.Fleet().Member(n.Name).ID+"@"), err
	})

	leader.AwaitFleet("hears from "+n.Name, func(f Fleet) bool { return f.Member(n.Name).Arrived })
	n.Follows(leader)
	return n
}

// Follows waits until the node has applied everything that the leader has now.
func (n *Node) Follows(leader *Node) {
	n.t.Helper()
	want := leader.Fleet()
	n.AwaitFleet("follows "+leader.Name, func(f Fleet) bool {
		return f.ID == want.ID && f.View.Epoch == want.View.Epoch && f.View.Revision >= want.View.Revision
	})
}

// Setting is a number from 1 to 64 that tests change when they need a commit.
const Setting = "enrollment.per-source"

// Setting returns the value of the constant Setting.
func (f Fleet) Setting() (value int) {
	for _, s := range f.Settings {
		if s.Name == Setting {
			value, _ = strconv.Atoi(s.Value)
		}
	}
	return value
}

// Commit makes a change through this voter, and waits until the other nodes have it too.
func (n *Node) Commit(others ...*Node) {
	n.t.Helper()
	value := n.Fleet().Setting()%64 + 1
	n.Retry("set", fmt.Sprint(Setting, "=", value))
	for _, other := range append([]*Node{n}, others...) {
		other.AwaitFleet("applies the change", func(f Fleet) bool { return f.Setting() == value })
	}
}

// Promote makes learners voters.
func (n *Node) Promote(learners ...*Node) {
	n.t.Helper()
	for _, learner := range learners {
		n.Retry("promote", learner.Name)
		learner.Becomes("voter")
		n.AwaitFleet("promotes "+learner.Name, func(f Fleet) bool { return f.Member(learner.Name).Role == "voter" })
	}
}

// Voters starts the nodes, and makes them the voters of one fleet.
func Voters(nodes ...*Node) []*Node {
	founder := nodes[0].Found()
	for _, n := range nodes[1:] {
		n.Join(founder)
	}
	founder.Promote(nodes[1:]...)
	return nodes
}

// ThreeVoters starts a fleet on three new hosts.
func (l *LAN) ThreeVoters(flags ...string) []*Node {
	return Voters(l.Host().Node("alder", flags...), l.Host().Node("birch", flags...), l.Host().Node("cedar", flags...))
}

// Leader waits until one of the nodes leads. It returns that node and the others.
func Leader(nodes ...*Node) (leader *Node, others []*Node) {
	var i int
	Until(nodes[0].t, "a voter leads", func() (bool, any) {
		i = slices.IndexFunc(nodes, func(n *Node) bool { return n.Status().View.Leads })
		return i >= 0, "no leader"
	})
	return nodes[i], slices.Concat(nodes[:i], nodes[i+1:])
}

// Provisioned returns the path of a file in the node's current configuration.
func (n *Node) Provisioned(name string) string {
	return filepath.Join(n.Dir, "provisioned", "current", name)
}

// Greeting returns the value that the helper configured for "greeting", if any.
func (n *Node) Greeting() string {
	n.t.Helper()
	var configuration struct{ Greeting string }
	if data, err := os.ReadFile(n.Provisioned("configuration.json")); err == nil {
		Check(n.t, json.Unmarshal(data, &configuration))
	}
	return configuration.Greeting
}

// AwaitGreeting waits until the node is configured with a greeting.
func (n *Node) AwaitGreeting(want string) {
	n.t.Helper()
	Until(n.t, n.Name+" is configured with "+want, func() (bool, any) {
		got := n.Greeting()
		return got == want, got
	})
}
