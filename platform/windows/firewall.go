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
// They cover every profile, because the active one changes with the network.
func firewallRules(r host.Registration) (rules []string) {
	for _, s := range r.Surfaces {
		if s.Public() {
			rules = append(rules, strings.Join([]string{
				r.Name + " " + s.Name + " " + s.Proto + "/" + s.PortText(),
				"dir=in", "action=allow", "program=" + r.Program, "service=" + r.Name,
				"protocol=" + s.Proto, "localport=" + s.PortText(),
				"remoteip=" + cmp.Or(strings.Join(r.Allow, ","), "any"), "profile=any", "enable=yes",
				"description=pace-node: " + r.Name + ", " + s.Name + " (" + s.Scope + ")",
			}, "|"))
		}
	}
	return rules
}

// update replaces the old rules by the wanted ones. Pass its result as old in the next call.
func (f firewall) update(old, wanted []string, o *host.Outcome) (current []string) {
	keep := map[string]bool{}
	for _, rule := range wanted {
		name, args, _ := strings.Cut(rule, "|")
		switch {
		case slices.Contains(old, rule) && f("show", name):
		case f.replace(name, strings.Split(args, "|")):
			o.Changef("added the firewall rule %q", name)
		default:
			o.Notef("cannot add the firewall rule %q. "+
				"Check that Windows Defender Firewall is running and that no policy manages it", name)
			rule = name // The next call retries or removes it.
		}
		keep[name], current = true, append(current, rule)
	}
	for _, rule := range old {
		switch name, _, _ := strings.Cut(rule, "|"); {
		case keep[name]:
		case f.remove(name+trialSuffix) && f.remove(name):
			o.Changef("removed the firewall rule %q", name)
		default:
			o.Notef("cannot remove the firewall rule %q", name)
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
