// Package api declares the operations that pacectl, the web page and other nodes can request from a node, with their
// JSON requests and answers. Start with operations.go.
package api
