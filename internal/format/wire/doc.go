// Package wire encodes and decodes the messages of docs/reference/protocol.md.
//
// Decoders check the format and the limits, but not signatures. They allocate memory only for bytes that have arrived,
// so a forged length cannot exhaust it. Decoded byte slices point into the input.
package wire
