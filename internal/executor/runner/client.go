package runner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"

	"pace-node/internal/executor"
)

var errNoReply = errors.New("the bundle service did not reply; run: journalctl -u " + executor.ServiceUnit)

type remoteError struct{ reply executor.Reply }

func (e remoteError) Error() string { return e.reply.Error }
func (e remoteError) Unwrap() error { return executor.Refusals[e.reply.Refusal] }

// client calls the root unit.
type client struct{ home executor.Home }

func (client) CanReboot() bool { return true }
func (client) Close()          {}

func (c client) Do(ctx context.Context, request executor.Call, file io.Reader) (executor.Reply, error) {
	data, err := json.Marshal(request)
	if err != nil {
		return executor.Reply{}, err
	}

	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: c.home.Socket})
	if err != nil {
		if keys, err := c.home.Keys(); len(keys) == 0 {
			return executor.Reply{}, cmp.Or(err, executor.ErrNoKeys)
		}
		return executor.Reply{}, fmt.Errorf("cannot reach the bundle service: %w; run: sudo systemctl start %s",
			err, executor.SocketUnit)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	// Writes fail when root refuses the bundle early. The reply has the reason.
	conn.Write(data)
	if file != nil {
		io.Copy(conn, file)
		conn.CloseWrite()
	}

	var r executor.Reply
	if err := json.NewDecoder(conn).Decode(&r); err != nil {
		return executor.Reply{}, cmp.Or(ctx.Err(), errNoReply)
	}
	if r.Error != "" {
		return executor.Reply{}, remoteError{reply: r}
	}
	return r, nil
}
