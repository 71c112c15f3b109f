package executor

// Serve is the root unit's loop.
var Serve = serve

// NoPower is the Power of a machine that never reboots.
type NoPower = noPower

// AppendPaths builds the lists of an attempt's side effects.
var AppendPaths = appendPaths
