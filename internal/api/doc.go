// Package api declares how people and nodes ask a node: the operations, their requests, and the JSON documents that
// answer them. Start with operations.go.
package api
