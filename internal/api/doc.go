// Package api is a node's interface for operators and other nodes. It has the request server with its access rules,
// the JSON documents, the admin socket, health checks and metrics. The node implements Backend.
package api
