//go:build unix

package executor_test

import (
	"testing"

	"pace-node/internal/executor/trust"
	"pace-node/test/bundletest"
)

func TestServiceCannotChangeRootsFleetOrID(t *testing.T) {
	m := newMachine(t, socketPath(t))
	m.alsoTrustsIn("staging")
	staging := m.key.Bundle(t, "staging", 9, files{"apply": m.script("staging")})
	claim := func(fleet, machine string) {
		m.request.Fleet = fleet
		m.request.Machine = machine
	}

	// What no trusted key signed leaves no record.
	claim("strange", "birch")
	m.refuses("stranger", bundletest.NewKey(t).Bundle(t, "strange", 1, files{"apply": "x"}), trust.ErrUntrusted)
	claim(fleet, "birch")
	m.applies(m.bundle(1, "first"))
	m.reboot()

	claim("staging", "birch")
	m.refuses("other fleet", staging, trust.ErrIdentity)
	check(t, m.home.ExpectFleet(fleet)) // An upgrade may repeat the invite.
	for _, id := range []string{"cedar", ""} {
		claim(fleet, id)
		m.refuses("other machine", m.bundle(2, "second"), trust.ErrIdentity)
	}
	m.ran("first")

	// After a reset, the machine has a new id.
	check(t, m.home.ForgetIdentity())
	claim(fleet, "cedar")
	m.applies(m.bundle(2, "second"))

	// An invite decides the fleet before the service can.
	check(t, m.home.ExpectFleet("staging"))
	m.refuses("former fleet", m.bundle(3, "third"), trust.ErrIdentity)
	claim("staging", "cedar")
	m.applies(staging)
	m.ran("second staging")
}
