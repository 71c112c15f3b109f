// Package process runs a helper or a bundle's script, and limits its output.
// The program gets its own process group (a job object on Windows), so a timeout also stops its children.
//
// It must never judge what was printed, nor run a shell that nobody named.
package process
