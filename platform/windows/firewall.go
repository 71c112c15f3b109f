package windows

import (
	"cmp"
	"slices"
	"strings"

	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
)

// trialSuffix ends the name of the temporary rule that keeps a port open while its rule is replaced.
const trialSuffix = " (new)"

// firewall runs "netsh advfirewall firewall ACTION rule name=NAME ARGS" and reports success.
// Only the exit status counts, because netsh prints its output in the system's language.
type firewall func(action, name string, args ...string) bool

// firewallRules returns a rule for each port that other machines can reach, as "NAME|ARG|ARG...".
// The service's settings record the installed rules in the same form.
// The metrics have no password, so their port gets a rule only if r lists networks.
func firewallRules(r host.Registration, report *host.Report) (rules []string) {
	for _, surface := range r.Surfaces {
		if !surface.ReachableByOthers() {
			continue
		}
		if surface.Name == config.SurfaceAdmin && len(r.Allow) == 0 {
			report.Notef("port %d gets no firewall rule, because the metrics have no password. To open it, "+
				"list the networks of your fleet and your monitoring in --firewall-allow", surface.Port)
			continue
		}

		rule := []string{
			r.Name + " " + surface.Name + " " + surface.Proto + "/" + surface.PortText(),
			"dir=in",
			"action=allow",
			// Name the program, and not the service. Windows matches service= by a security id (SID) that belongs to
			// the service alone, and this service is installed without such an id.
			"program=" + r.Program,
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

// open replaces the old rules by those for r. Pass its result as old in the next call.
//
// As on Linux, a refusal fails the install only if r lists networks, because an old rule may still let others in.
// Without that list, a PC that forbids new rules must stay installable: a learner works with closed ports.
// A firewall whose service is off refuses everything, and cannot even show its rules.
func (f firewall) open(old []string, r host.Registration, report *host.Report) (current []string) {
	wanted := firewallRules(r, report)
	current = f.update(old, wanted, report)
	if len(r.Allow) > 0 && !slices.Equal(current, wanted) && f.exists("all") {
		report.Failf("the firewall has refused a change, so it does not follow --firewall-allow")
	}
	return current
}

// update replaces the old rules by the wanted ones. Pass its result as old in the next call.
//
// If a rule could not be added or removed, the result has only its name, without the arguments. That entry equals no
// wanted rule, so the next call adds the rule again, or removes it.
func (f firewall) update(old, wanted []string, report *host.Report) (current []string) {
	keep := map[string]bool{}
	for _, rule := range wanted {
		name, args, _ := strings.Cut(rule, "|")
		keep[name] = true

		// Ask netsh even about a recorded rule, because somebody may have deleted it.
		if slices.Contains(old, rule) && f.exists(name) {
			current = append(current, rule)
			continue
		}

		if f.replace(name, strings.Split(args, "|")) {
			report.Changef("added the firewall rule %q", name)
			current = append(current, rule)
		} else {
			report.Notef("cannot add the firewall rule %q. "+
				"Check that Windows Defender Firewall is running and that no policy manages it", name)
			current = append(current, name)
		}
	}

	for _, rule := range old {
		name, _, _ := strings.Cut(rule, "|")
		if keep[name] {
			continue
		}

		// A replace that failed halfway may have left its trial rule. Remove the trial rule first, then the rule.
		removed := f.remove(name + trialSuffix)
		if removed {
			removed = f.remove(name)
		}
		if removed {
			report.Changef("removed the firewall rule %q", name)
		} else {
			report.Notef("cannot remove the firewall rule %q", name)
			current = append(current, name)
		}
	}
	return current
}

// replace adds or replaces a rule, and reports success. It first adds the rule under a trial name, so that the port
// stays open whichever step fails.
func (f firewall) replace(name string, args []string) bool {
	trial := name + trialSuffix
	if !f("add", trial, args...) {
		return false
	}
	if !f.remove(name) {
		return false
	}
	if !f("add", name, args...) {
		return false
	}
	return f.remove(trial)
}

// remove deletes a rule, and reports whether the rule is gone.
func (f firewall) remove(name string) bool {
	if f("delete", name) {
		return true
	}
	return !f.exists(name) // netsh also fails if there is no such rule.
}

func (f firewall) exists(name string) bool { return f("show", name) }
