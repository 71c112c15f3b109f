// Package simfleet describes test scenarios for whole fleets. A Story is a list of timed steps, such as power cuts,
// partitions and operator commands. It is written by hand or drawn from a seed. A Checker validates the machines'
// states while a story runs, and Shrink shortens a story that fails.
//
// The tests of package node run the stories on real nodes in virtual time. The product never imports this package.
package simfleet
