package windows

import (
	"cmp"
	"slices"
	"strings"

	"pace-node/internal/host"
)

const trialSuffix = " (new)"

// firewall runs "netsh advfirewall firewall ACTION rule name=NAME ARGS" and reports success.
// Only the exit status counts, because the output is translated.
type firewall func(action, name string, args ...string) bool

// firewallRules returns a rule for each public port, as "NAME|ARG|ARG...". The registry stores rules in this form.
func firewallRules(r host.Registration) (rules []string) {
	for _, surface := range r.Surfaces {
		if !surface.Public() {
			continue
		}
		rule := []string{
			r.Name + " " + surface.Name + " " + surface.Proto + "/" + surface.PortText(),
			"dir=in",
			"action=allow",
			"program=" + r.Program, // Adding service= would match nothing, because the service has no SID.
			"protocol=" + surface.Proto,
			"localport=" + surface.PortText(),
			"remoteip=" + cmp.Or(strings.Join(r.Allow, ","), "any"),
			"profile=any", // The active profile changes with the network.
			"enable=yes",
			"description=pace-node: " + r.Name + ", " + surface.Name + " (" + surface.Scope + ")",
		}
		rules = append(rules, strings.Join(rule, "|"))
	}
	return rules
}

// update replaces the old rules by the wanted ones. Pass its result as old in the next call.
func (f firewall) update(old, wanted []string, outcome *host.Outcome) (current []string) {
	keep := map[string]bool{}
	for _, rule := range wanted {
		name, args, _ := strings.Cut(rule, "|")
		keep[name] = true

		switch {
		case slices.Contains(old, rule) && f("show", name):
			current = append(current, rule)
		case f.replace(name, strings.Split(args, "|")):
			outcome.Changef("added the firewall rule %q", name)
			current = append(current, rule)
		default:
			outcome.Notef("cannot add the firewall rule %q. "+
				"Check that Windows Defender Firewall is running and that no policy manages it", name)
			current = append(current, name) // The next call retries or removes it.
		}
	}

	for _, rule := range old {
		name, _, _ := strings.Cut(rule, "|")
		if keep[name] {
			continue
		}
		if f.remove(name+trialSuffix) && f.remove(name) {
			outcome.Changef("removed the firewall rule %q", name)
		} else {
			outcome.Notef("cannot remove the firewall rule %q", name)
			current = append(current, name)
		}
	}
	return current
}

// replace first adds the rule under a trial name, so that no failure leaves the port closed.
func (f firewall) replace(name string, args []string) bool {
	trial := name + trialSuffix
	return f("add", trial, args...) && f.remove(name) && f("add", name, args...) && f.remove(trial)
}

func (f firewall) remove(name string) bool { return f("delete", name) || !f("show", name) }
