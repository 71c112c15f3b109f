// Command records changes the state of a stopped voter with package madeup, and exits.
// The arguments after its own flags are the voter's.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"log"
	mathrand "math/rand/v2"
	"os"

	"pace-node/internal/fleet"
	"pace-node/internal/machine/config"
	"pace-node/internal/node"
	"pace-node/internal/transport"
	"pace-node/test/madeup"
)

func main() {
	add := flag.Int("add", 0, "add `N` learners")
	secrets := flag.Int("secrets", 0, "add `N` secrets")
	succeed := flag.Bool("succeed", false, "let each learner apply what it lacks")
	fail := flag.Bool("fail", false, "let each learner fail with what it lacks")
	flag.Parse()

	settings, _, err := config.Parse(flag.Args(), os.LookupEnv, nil, nil)
	check(err)
	n, err := node.Start(node.Config{
		Settings: settings,
		Network:  transport.SystemNetwork{Loopback: true},
		Entropy:  func(b []byte) { rand.Read(b) },
		Random:   mathrand.Float64,
	})
	check(err)
	defer n.Stop()

	ctx, voter := context.Background(), n.API().Manager
	for status := range voter.Watch(ctx) {
		if status.Leads() {
			break
		}
	}
	check(madeup.AddSecrets(ctx, voter, *secrets))
	check(madeup.Add(ctx, voter, *add))
	if *succeed {
		check(madeup.Report(ctx, voter, fleet.AttemptApplied))
	}
	if *fail {
		check(madeup.Report(ctx, voter, fleet.AttemptFailed))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
