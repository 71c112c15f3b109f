package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"

	"pace-node/internal/executor"
	"pace-node/internal/executor/trust"
)

// Under systemd, the node has no privileges. A second service, the root unit, runs scripts for it. Error messages call
// that service the "bundle service". This file sends calls to the root unit's Unix socket.

var errNoReply = errors.New("the bundle service did not reply; run: journalctl -u " + trust.ServiceUnit)

// remoteError is an error that the root unit has sent. An error value cannot cross the socket, so the reply
// names a known error such as executor.ErrBusy. Unwrap returns that error, if any, so that errors.Is works.
type remoteError struct{ reply executor.Reply }

func (e remoteError) Error() string { return e.reply.Error }

func (e remoteError) Unwrap() error {
	if e.reply.NoRoom != nil {
		return e.reply.NoRoom
	}
	if e.reply.Unlabeled != nil {
		return e.reply.Unlabeled
	}
	if e.reply.OtherLabels != nil {
		return e.reply.OtherLabels
	}
	return executor.RefusalNamed(e.reply.Refusal)
}

// socketClient calls the root unit.
type socketClient struct{ home trust.Home }

func (socketClient) CanReboot() bool { return true } // The root unit has the right to reboot the machine.
func (socketClient) Close()          {}              // Each call has its own connection, so nothing stays open.

// Do sends one call, and returns the reply. file is a bundle or an archive to send after the call, or nil.
func (c socketClient) Do(ctx context.Context, request executor.Call, file io.Reader) (executor.Reply, error) {
	data, err := json.Marshal(request)
	if err != nil {
		return executor.Reply{}, err
	}

	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: c.home.Socket})
	if err != nil {
		// systemd's socket for the root unit is enabled only while the machine trusts a signing key.
		// So a missing key is the likely cause, and makes the more helpful error.
		keys, keysErr := c.home.Keys()
		if keysErr != nil {
			return executor.Reply{}, keysErr
		}
		if len(keys) == 0 {
			return executor.Reply{}, trust.ErrNoKeys
		}
		return executor.Reply{}, fmt.Errorf("cannot reach the bundle service: %w; run: sudo systemctl start %s",
			err, trust.SocketUnit)
	}
	defer conn.Close()
	stopWatching := context.AfterFunc(ctx, func() { conn.Close() })
	defer stopWatching()

	// Ignore write errors. The root unit may refuse a bundle before it has read all of it, and its reply says why.
	_, _ = conn.Write(data)
	if file != nil {
		_, _ = io.Copy(conn, file)
		// Closing the write side marks the end of the file. Never do that for a call without a file: during
		// executor.MethodWait, the root unit would take it for a hang-up.
		_ = conn.CloseWrite()
	}

	var reply executor.Reply
	if err := json.NewDecoder(conn).Decode(&reply); err != nil {
		if ctx.Err() != nil {
			return executor.Reply{}, ctx.Err()
		}
		return executor.Reply{}, errNoReply
	}
	if reply.Error != "" {
		return executor.Reply{}, remoteError{reply: reply}
	}
	return reply, nil
}

// Resume does nothing, because the root unit resumes its attempt when systemd starts it.
func (socketClient) Resume() {}
