package agent

import "time"

// LookEvery, a minute, is how often a node has its configuration looked at.
const LookEvery = time.Minute

// Look reads a confirmed configuration anew while no step runs, as a start does. What two looks in a row find missing, or damaged in
// one way, makes the machine want provisioning: one alone may have met a program that was writing. It reads the disk, so it is not for
// an event loop. It reports whether it asked.
func (t *Target) Look() bool {
	t.mu.Lock()
	begun, idle := t.begun, t.settled()
	t.mu.Unlock()
	if !idle {
		return false
	}
	c := load(t.store.path(currentDir))
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.begun != begun || !t.settled() {
		return false
	}
	damage := ""
	switch {
	case c.missing():
		damage = WhyMissing
	case c.damage != "":
		damage = WhyDamaged + ": " + c.damage
	case c.manifest.Digest != t.state.Confirmed:
		damage = WhyUnconfirmed // another one was put there
	}
	before := t.suspect
	if t.suspect = damage; damage == "" || damage != before {
		return false
	}
	t.current, t.restarted, t.suspect = c, false, ""
	t.demand(damage)
	t.log.Warn("The configuration on disk was changed or removed. Requesting it again", "why", damage,
		"mode", string(t.mode))
	return true
}

// settled reports whether a confirmed configuration runs that is the fleet's to mend, and no step. The caller holds mu.
func (t *Target) settled() bool {
	return t.mode != ModeNever && !t.closed && t.running == nil && t.state.Confirmed != "" &&
		t.state.Confirmed == t.current.manifest.Digest
}
