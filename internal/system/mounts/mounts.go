// Package mounts lists where file systems are mounted. It asks none of them, because a mount whose server is gone
// never answers.
package mounts
