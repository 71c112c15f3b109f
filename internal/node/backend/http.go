package backend

import (
	"net"

	"pace-node/internal/api/server"
	"pace-node/internal/node/web"
)

// StartHTTP serves the web page, metrics and health endpoints on --admin-listen. It returns how to stop that.
func (b *Backend) StartHTTP() (stop func()) {
	b.Env.Metrics.SetSource(b.measure)
	if b.Env.Settings.AdminListen == "" {
		return func() {}
	}

	b.page = web.New(web.Config{
		Node: b.AsAdmin, Leader: b.callLeader, Metrics: b.Env.Metrics, Logger: b.Env.Log, Entropy: b.Env.Entropy,
	})
	listener := server.StartHTTP(server.HTTPConfig{
		Addr: b.Env.Settings.AdminListen, Listen: b.Env.Network.Listen,
		Page: b.page, Metrics: b.Env.Metrics, Health: b.Health.Facts, Board: b.Env.Board, Logger: b.Env.Log,
		Hosts: func() []string { return []string{b.Manager.Status().Name, b.advertisedHost()} },
	})
	b.http.Store(listener)
	return listener.Close
}

func (b *Backend) httpAddr() string {
	if listener := b.http.Load(); listener != nil {
		return listener.Addr()
	}
	return ""
}

func (b *Backend) advertisedHost() string {
	host, _, _ := net.SplitHostPort(b.Manager.Status().Endpoints.Fleet)
	return host
}
