// Package wire encodes and decodes the messages of docs/protocol.md.
//
// Decoders check the format and the limits, but not signatures. They never allocate for a length that a peer only
// claims. Decoded byte slices point into the input.
package wire
