// Package export lists the machines for other tools, such as Ansible and Prometheus.
//
// Names and labels cannot be trusted: a machine chooses its own name, and a hacked voter can forge labels. Ansible
// would evaluate a template such as {{ x }} in such a text, or expand a range such as web[1:9].
// So only plain words get into a list.
package export

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/sshconfig"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/format/selector"
	"pace-node/internal/util/lazy"
	"pace-node/internal/util/slicesx"
)

// formats has the values of "machines --format". Each function returns a value to print as JSON.
var formats = map[string]func([]listedMachine) any{
	"ansible":         ansibleInventory,
	ansibleOverVoters: ansibleInventory,
	"prometheus":      prometheusTargets,
}

// IsFormat reports whether Print knows a format.
func IsFormat(name string) bool { return formats[name] != nil }

// ansibleOverVoters is the format in which Ansible connects through a voter, as "pacectl ssh" does.
// The machines then need no address of their own.
const ansibleOverVoters = "ansible-ssh"

// idPrefix starts the listed name of a machine whose own name cannot be used. The machine's id follows.
// No other name may start with idPrefix, or one machine could take the listed name of another.
const idPrefix = "id-"

var (
	plainWord     = regexp.MustCompile(`^\w[\w.-]*$`)
	notIdentifier = regexp.MustCompile(`\W`)
	notLabelValue = lazy.Regexp(`[^\pL\pM\pN_.,:@+/ -]`) // replaced by _ in a label value for Prometheus

	// reservedNames mean something else to Ansible than a host or a group of ours.
	reservedNames = []string{"all", "ungrouped", "localhost", "127.0.0.1", "plugin", "_meta"}
)

// listedMachine is a machine as other tools may see it.
type listedMachine struct {
	id      string
	name    string // a plain word that no other machine has
	address string // an IP address or a plain host name
	metrics string // the address and port of its metrics
	labels  map[string]string
	groups  []string // for Ansible
}

// Print prints machines in one of formats. words select the machines, such as birch or env=prod.
func Print(s *session.Session, f *session.Fleet, words []string, format, metricsPort string) error {
	// Do not select by facts. A machine can claim any fact, and other tools act on every machine in the list.
	if err := session.RefuseFacts(words...); err != nil {
		return err
	}
	forAnsible := format == "ansible" || format == ansibleOverVoters
	ifNone := session.AllowNone
	if forAnsible { // With an empty inventory, Ansible would skip every play and succeed.
		ifNone = session.FailIfNone
	}
	members, err := s.Matching(words, s.List, ifNone)
	if err != nil {
		return err
	}

	// A name or an address must be unique in the whole fleet, and not only among the selected machines.
	all := members
	if len(words) > 0 {
		if all, err = s.AllMembers(); err != nil {
			return err
		}
	}

	s.NoteUnmatched(words, members)
	if f.Leaderless() {
		s.UI.Note("there is no contact with the leader, so this list may be out of date")
	}

	var groups ansibleGroups
	var taken map[string]bool // the names that no machine may be listed under
	if forAnsible {
		groups = groupsOf(all)
		taken = groups.takenNames()
		for _, note := range groups.notes(members) {
			s.UI.Note("%s", note)
		}
	}
	addressOf := func(m session.Member) string { return m.ConnectsFrom }
	switch format {
	case "ansible":
		members = withOwnAddress(s.UI, f, members, all)
	case "prometheus":
		members = withScrapeAddress(s.UI, f, members, all)
		addressOf = scrapeAddress
	}

	var machines []listedMachine
	for _, m := range members {
		address := addressOf(m)
		name := m.Name
		sshName := m.Name
		lower := strings.ToLower(name)
		isUsable := plainWord.MatchString(name) && session.UniqueName(m)
		isReserved := taken[lower] || strings.HasPrefix(lower, idPrefix)
		if !isUsable || isReserved {
			name = idPrefix + m.ID
			sshName = m.ID
			s.UI.Note("%s is listed as %s, because its name is not a plain word, or is taken", f.Name(m), name)
		}
		if format == ansibleOverVoters || address == "" {
			address = sshName + sshconfig.Suffix
		}
		machines = append(machines, listedMachine{id: m.ID, name: name, address: address,
			metrics: net.JoinHostPort(address, metricsPort), labels: m.Labels, groups: groups.of(m.Labels)})
	}
	if len(machines) == 0 && forAnsible { // Ansible would skip every play, and succeed.
		return ui.Refusal(api.CodeUnknownMachine, "To reach machines through a voter, use --format="+ansibleOverVoters,
			"no selected machine has an address of its own")
	}

	encoded, err := json.MarshalIndent(formats[format](machines), "", "  ")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(s.UI.Stdout, "%s\n", encoded)
	return err
}

// withOwnAddress keeps the members that Ansible can safely connect to, at the address that the voters have seen.
// An address that a machine only claims is never used: birch could claim cedar's, and birch's play would run on cedar.
// Machines that share an address or are behind NAT are left out, because their plays could reach the wrong machine.
// An offline machine without a known address stays, so that its play does not succeed by skipping it.
func withOwnAddress(out *ui.Console, f *session.Fleet, members, all []session.Member) []session.Member {
	users := map[string]int{} // how many machines have each address
	for _, m := range all {
		// It is safe to count a claimed address here: a false claim can only take a machine off the list.
		host, _, _ := net.SplitHostPort(m.Endpoints.Fleet)
		users[cmp.Or(m.ConnectsFrom, host)]++
	}

	return slicesx.Filter(members, func(m session.Member) bool {
		switch address := m.ConnectsFrom; {
		case address == "" && m.Arrived && m.Status == api.Offline:
			out.Note("%s is listed as with --format=%s, because no voter knows its address",
				f.Name(m), ansibleOverVoters)
			return true
		case address == "":
			out.Note("%s is left out, because the leader has not heard from it yet", f.Name(m))
		case !isPlainAddress(address):
			out.Note("%s is left out, because its address %s works only on the leader", f.Name(m), address)
		case users[address] > 1:
			out.Note("%s is left out, because %d machines connect from %s", f.Name(m), users[address], address)
		case m.BehindNAT:
			out.Note("%s is left out, because it connects through a router or proxy at %s. "+
				"To reach it through a voter, use --format=%s", f.Name(m), address, ansibleOverVoters)
		default:
			return true
		}
		return false
	})
}

// scrapeAddress returns the address that the voters have seen, or else the one that the machine has claimed.
// A restored voter has never seen a dead machine, which must stay a target to raise an alert. A scrape changes nothing,
// so a false claim gives only false metrics for that machine, which it could send anyway.
func scrapeAddress(m session.Member) string {
	if isPlainAddress(m.ConnectsFrom) && !m.BehindNAT {
		return m.ConnectsFrom
	}
	host, _, _ := net.SplitHostPort(m.Endpoints.Fleet)
	return host
}

// withScrapeAddress leaves out the learners at whose address a router or another online machine may answer.
// A voter stays even if a container on it is a machine too, because the leader exports the fleet's verdict.
func withScrapeAddress(out *ui.Console, f *session.Fleet, members, all []session.Member) []session.Member {
	users := map[string][]string{} // the ids of the online machines at each address
	for _, m := range all {
		if m.Status == api.Online {
			users[m.ConnectsFrom] = append(users[m.ConnectsFrom], m.ID)
		}
	}

	return slicesx.Filter(members, func(m session.Member) bool {
		isAnother := func(id string) bool { return id != m.ID }
		switch address := scrapeAddress(m); {
		case !isPlainAddress(address):
			out.Note("%s is left out, because it has no usable address", f.Name(m))
		case m.Role == fleet.RoleLearner && m.BehindNAT:
			out.Note("%s is left out, because it connects through a router or proxy at %s", f.Name(m), m.ConnectsFrom)
		case m.Role == fleet.RoleLearner && slices.ContainsFunc(users[address], isAnother):
			out.Note("%s is left out, because another machine connects from %s", f.Name(m), address)
		default:
			return true
		}
		return false
	})
}

// isPlainAddress reports whether address is an IP address or a plain host name.
func isPlainAddress(address string) bool {
	if ip, err := netip.ParseAddr(address); err == nil {
		return ip.Zone() == "" // A zone is free text, and names an interface of that machine.
	}
	return plainWord.MatchString(address)
}

// ansibleInventory returns the format of Ansible's "yaml" inventory plugin, which also reads JSON.
func ansibleInventory(machines []listedMachine) any {
	type variables map[string]string
	type group struct {
		Hosts map[string]variables `json:"hosts"`
	}

	groups := map[string]group{"all": {Hosts: map[string]variables{}}}
	for _, m := range machines {
		host := variables{"ansible_host": m.address, "pace_id": m.id}
		if strings.HasSuffix(m.address, sshconfig.Suffix) {
			// Never forward the ssh agent or X11. A hacked machine could choose a name for which the user's ssh
			// configuration turns that on.
			host["ansible_ssh_extra_args"] = sshconfig.NoForwarding
		}
		groups["all"].Hosts[m.name] = host

		for _, name := range m.groups {
			if _, exists := groups[name]; !exists {
				groups[name] = group{Hosts: map[string]variables{}}
			}
			groups[name].Hosts[m.name] = variables{}
		}
	}
	return groups
}

// prometheusTargets returns the format of Prometheus's file_sd_configs.
// The prefix of the labels keeps a machine from setting job, instance or __address__.
func prometheusTargets(machines []listedMachine) any {
	type targetGroup struct {
		Targets []string          `json:"targets"`
		Labels  map[string]string `json:"labels"`
	}

	return slicesx.Map(machines, func(m listedMachine) targetGroup {
		labels := map[string]string{"instance": m.name, "pace_id": m.id}

		// Two keys, such as a.b and a-b, may get the same name. Sort the keys, so that the same one always wins.
		for _, key := range slices.Sorted(maps.Keys(m.labels)) {
			value := notLabelValue().ReplaceAllString(selector.TidyText(m.labels[key]), "_")
			labels["label_"+notIdentifier.ReplaceAllString(key, "_")] = value
		}
		return targetGroup{Targets: []string{m.metrics}, Labels: labels}
	})
}
