//go:build unix

package main

import (
	"context"
	"os"

	"github.com/rogpeppe/go-internal/testscript"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
	"pace-node/internal/cli/sshkey"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/statedir"
)

// forgesigners NAME KEY... makes the leader NAME store a new signer list with those keys, signed with the first.
// It sets $FORGED to the list's id.
func forgeSigners(ts *testscript.TestScript, args []string) {
	ctx := context.Background()
	leader := client.Local(statedir.SocketPath(ts.MkAbs(args[0])))
	status, err := api.GetFleet.Call(ctx, leader, api.None{})
	ts.Check(err)

	var keys []signed.Key
	for _, name := range args[1:] {
		key, err := sshkey.LoadKey(ts.MkAbs(name))
		ts.Check(err)
		key.Comment = name
		keys = append(keys, key)
	}
	signer, err := sshkey.LoadSigner(ts.MkAbs(args[1]), nil)
	ts.Check(err)
	chain, err := signed.Chain{}.Sign(status.FleetID, keys, nil, signer)
	ts.Check(err)

	allowReplacement(ts, args[0], chain.Latest().ID)
	_, err = api.AddSigners.Call(ctx, leader, api.SignersRequest{Signed: chain.Latest().Signed, Restore: true})
	ts.Check(err)
	ts.Setenv("FORGED", chain.Latest().ID)
}

// losesigners NAME makes the leader NAME keep only the first version of the signer list, as an old backup would.
func loseSigners(ts *testscript.TestScript, args []string) {
	ctx := context.Background()
	leader := client.Local(statedir.SocketPath(ts.MkAbs(args[0])))
	stored, err := api.GetSigners.Call(ctx, leader, api.None{})
	ts.Check(err)

	first, err := signed.ParseSignerList(stored.Versions[0])
	ts.Check(err)
	allowReplacement(ts, args[0], first.ID)
	_, err = api.AddSigners.Call(ctx, leader, api.SignersRequest{Signed: stored.Versions[0], Restore: true})
	ts.Check(err)
}

// allowReplacement does what root on a leader must do before the version with this id may replace stored ones.
func allowReplacement(ts *testscript.TestScript, leader, id string) {
	ts.Check(os.WriteFile(ts.MkAbs(leader+"/replace-signers-"+id), nil, 0o600))
}
