package fleet

import (
	"slices"
	"sync/atomic"
)

// auditTail lets commands add machines to one entry of the audit log, without reading or copying those that it has.
// "pacectl hold --all" commits a command for each machine, and all of them continue the same entry.
//
// Views are immutable, but two commands may start from one view, as a trial and its commit do. So only the first one
// that takes a tail may write to it. Any other builds a new one, with the same result.
type auditTail struct {
	entry *AuditEntry // only the tail's owner may append to the spare capacity of entry.Machines
	taken atomic.Bool

	listed map[AuditMachine]bool // has entry.Machines
}

// takeMachines returns the machines of an entry, as a list and as a set. The caller may add to both.
func (tx *transaction) takeMachines(entry *AuditEntry) ([]AuditMachine, map[AuditMachine]bool) {
	if tail := tx.auditTail; tail != nil && tail.entry == entry && !tail.taken.Swap(true) {
		return entry.Machines, tail.listed
	}
	return slices.Clip(entry.Machines), setOfMachines(entry.Machines)
}

func setOfMachines(machines []AuditMachine) map[AuditMachine]bool {
	set := make(map[AuditMachine]bool, len(machines))
	for _, m := range machines {
		set[m] = true
	}
	return set
}
