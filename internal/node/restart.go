package node

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"

	"pace-node/internal/node/backend"
	"pace-node/internal/util/async"
)

// Node is one running node. It is safe for concurrent use.
//
// To change its id, a node starts all of its components again. It does that inside its process, because not every
// service manager would start it again.
type Node struct {
	current atomic.Pointer[instance]

	cancel  context.CancelFunc // asks the node to stop
	stopped chan struct{}
	failure error
}

// Start opens the state directory and the sockets, and begins to serve. After an error, nothing is left open.
func Start(cfg Config) (*Node, error) { return start(cfg, func(*instance) {}) }

// start is Start. It calls began after each start of the components.
func start(cfg Config, began func(*instance)) (*Node, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Failpoint == nil {
		cfg.Failpoint = func(string) {}
	}
	first, err := startInstance(cfg, "")
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.Background())
	n := &Node{cancel: cancel, stopped: make(chan struct{})}
	n.current.Store(first)
	began(first)

	// The first start has stored the invite of --join. An operator may replace or drop that invite later.
	cfg.Settings.Join = ""
	go func() {
		defer close(n.stopped)
		n.failure = n.supervise(ctx, cfg, began)
	}()
	return n, nil
}

// supervise restarts the components whenever they ask for another id. It returns once they have stopped for good.
func (n *Node) supervise(ctx context.Context, cfg Config, began func(*instance)) error {
	for {
		running := n.current.Load()
		id := ""
		select {
		case id = <-running.nextID:
			cfg.Logger.Info("The node restarts, because this machine joins with another id",
				"event", "id-changed", "node-id", id)
			async.Sleep(ctx, answerTime)
		case <-running.stopped:
		case <-ctx.Done():
		}

		running.stop(nil)
		if id == "" || ctx.Err() != nil {
			return running.failure
		}
		next, err := startInstance(cfg, id)
		if err != nil {
			return err
		}
		n.current.Store(next)
		began(next)
	}
}

// Stop stops the node and waits for that. It may be called more than once.
func (n *Node) Stop() {
	n.cancel()
	<-n.stopped
}

// Done returns a channel that is closed when the node has stopped.
func (n *Node) Done() <-chan struct{} { return n.stopped }

// Err returns why the node stopped by itself, or nil. Call it after Done.
func (n *Node) Err() error { return n.failure }

// API returns the backend, which answers the node's requests. A change of the id replaces it.
func (n *Node) API() *backend.Backend { return n.current.Load().backend }
