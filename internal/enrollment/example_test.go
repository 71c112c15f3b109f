package enrollment_test

import (
	"crypto/rand"
	"fmt"
	"net/netip"
	"time"

	"pace-node/internal/enrollment"
	"pace-node/internal/format/identity"
)

// birch asks to join, and waits in the leader's list until an administrator approves its key.
func Example() {
	now := time.Unix(1_800_000_000, 0)
	entropy := func(b []byte) { rand.Read(b) }
	list := enrollment.NewList(enrollment.ListConfig{
		PerSource: func() int { return 4 },
		Count:     func(enrollment.Counter) {},
		Refused:   func(string) {},
	})

	// birch signs its request. The leader adds what it knows from the connection.
	key := identity.NewPrivateKey([32]byte{1})
	id := key.Public().MachineID()
	var nonce [32]byte
	entropy(nonce[:])
	signed := enrollment.NewJoiner("office", id, key.Public(), "192.0.2.2:6674", nonce).Request(key)
	request := enrollment.Request{
		EnrollRequest: signed, Name: "birch", Format: 1,
		Source: netip.MustParseAddr("192.0.2.2"), SessionKey: key.Public(),
	}
	fmt.Println("answer:", list.Decide(now, request, enrollment.FleetState{}, entropy).Outcome)

	// An approval names the key, so it cannot go to another machine.
	otherKey := identity.NewPrivateKey([32]byte{2})
	_, err := list.Approve(now, id, otherKey.Public())
	fmt.Println("with another key:", err)

	if _, err := list.Approve(now, id, key.Public()); err == nil {
		fmt.Println("with birch's key:", list.Rows(now)[0].Decision)
	}

	// Output:
	// answer: pending
	// with another key: the key does not match the join request
	// with birch's key: approved
}
