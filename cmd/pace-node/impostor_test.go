//go:build unix

package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"

	"github.com/rogpeppe/go-internal/testscript"

	"pace-node/internal/api"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/transport"
	"pace-node/test/netsim"
)

const relayTargetFile = "relay-target"

// listen opens a loopback port until the script ends, and puts its address into a variable.
func listen(ts *testscript.TestScript, variable string) net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	ts.Check(err)
	ts.Defer(func() { listener.Close() })
	ts.Setenv(variable, listener.Addr().String())
	return listener
}

// relay forwards the connections to $RELAY_AT.
func relay(ts *testscript.TestScript, _ []string) {
	listener := listen(ts, "RELAY_AT")
	targetFile := ts.MkAbs(relayTargetFile)
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			target, _ := os.ReadFile(targetFile)
			go forward(client, string(target))
		}
	}()
}

func forward(client net.Conn, target string) {
	defer client.Close()
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	go func() {
		io.Copy(server, client)
		server.Close()
	}()
	io.Copy(client, server)
}

// divert ADDRESS sends the relay's new connections there.
func divert(ts *testscript.TestScript, args []string) {
	ts.Check(os.WriteFile(ts.MkAbs(relayTargetFile), []byte(args[0]), 0o600))
}

// impostor [MACHINE] reports success for every request at $IMPOSTOR_AT, under a stranger's key or that machine's.
// Asked about itself, it names another fleet. Any other operation creates the file impostor-was-asked.
func impostor(ts *testscript.TestScript, args []string) {
	key := identity.NewPrivateKey([32]byte{1})
	if len(args) > 0 {
		var err error
		_, key, err = statedir.PeekKey(ts.MkAbs(args[0]))
		ts.Check(err)
	}

	trace := ts.MkAbs("impostor-was-asked")
	agree := func(_ context.Context, _ *transport.Session, stream net.Conn) {
		defer stream.Close()
		request, payload, _ := netsim.ReadRequest(stream)
		isOperation := request.Method == wire.MethodAdminOp || request.Method == wire.MethodMemberOp
		if isOperation && !bytes.Equal(payload, api.GetNode.With(api.None{}).Payload) {
			os.WriteFile(trace, nil, 0o600)
		}
		stream.Write(wire.AppendReply(nil, wire.StatusOK, []byte(`{"v":1,"text":"done","fleet_id":"other@"}`)))
	}

	hub := transport.NewHub(transport.HubConfig{Key: key, Serve: agree})
	ts.Defer(func() { hub.Close() })
	go hub.Serve(listen(ts, "IMPOSTOR_AT"))
}
