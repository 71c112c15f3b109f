package simfleet

import (
	"strconv"
	"strings"
)

// Act is what a step does.
type Act string

// Acts on machines and the network.
const (
	ActBoot    Act = "boot"
	ActCrash   Act = "crash"   // power cut
	ActStop    Act = "stop"    // clean shutdown
	ActDestroy Act = "destroy" // power cut and loss of the disk
	ActCut     Act = "cut"     // the named machines reach only one another: cut m03 m04 m05
	ActHeal    Act = "heal"    // ends the partition
	ActLoss    Act = "loss"    // datagram loss in percent: loss m00 30
)

// Operator commands on the step's own machine.
const (
	ActLeave      Act = "leave"
	ActLeaveAlone Act = "leave-alone" // leave --force
	ActRecover    Act = "recover"
	ActAccept     Act = "accept" // follow the machine that recovered the fleet: accept m03 m01
)

// Operator commands on the leader of the step's machine. The argument names the subject; see Pick.
const (
	ActApprove     Act = "approve" // approve m03 #2
	ActReject      Act = "reject"
	ActWindow      Act = "window" // auto-approve: window m03 10m
	ActWindowOff   Act = "window-off"
	ActAwait       Act = "await" // pre-approve as a learner
	ActSeat        Act = "seat"  // pre-approve as a voter
	ActPromote     Act = "promote"
	ActDemote      Act = "demote"
	ActForget      Act = "forget"
	ActSet         Act = "set"   // set m03 enrollment.per-source=6
	ActPause       Act = "pause" // pause or resume the queue
	ActReprovision Act = "reprovision"
)

type actRow struct {
	act    Act
	weight int // relative frequency in drawn stories
	draw   func(d *drawing) (who int, arg string)
}

var acts = []actRow{
	{ActBoot, 30, (*drawing).machine},
	{ActCrash, 14, (*drawing).machine},
	{ActStop, 8, (*drawing).machine},
	{ActCut, 8, (*drawing).group},
	{ActHeal, 12, (*drawing).machine},
	{ActLoss, 4, (*drawing).loss},
	{ActApprove, 40, (*drawing).subject},
	{ActReject, 3, (*drawing).subject},
	{ActWindow, 5, (*drawing).window},
	{ActWindowOff, 3, (*drawing).machine},
	{ActAwait, 8, (*drawing).subject},
	{ActSeat, 4, (*drawing).subject},
	{ActPromote, 30, (*drawing).subject},
	{ActDemote, 5, (*drawing).subject},
	{ActForget, 8, (*drawing).subject},
	{ActLeave, 7, (*drawing).machine},
	{ActSet, 3, (*drawing).setting},
	{ActPause, 2, (*drawing).machine},
	{ActReprovision, 11, (*drawing).subject},
	// These are never drawn: they can end a quorum, and only a written story knows how to recover it.
	{act: ActDestroy},
	{act: ActLeaveAlone},
	{act: ActRecover},
	{act: ActAccept},
}

// Pick returns the machine that an argument names: by its name, or as #n, the n-th counted round of those that the act may
// be about; -1 for none.
func Pick(arg string, among []int) int {
	if n, ok := strings.CutPrefix(arg, "#"); ok {
		k, err := strconv.Atoi(n)
		if err != nil || k < 0 || len(among) == 0 {
			return -1
		}
		return among[k%len(among)]
	}
	n, err := machineOf(arg)
	if err != nil {
		return -1
	}
	return n
}

// Group returns the machines that an argument lists by their names.
func Group(arg string) []int {
	var out []int
	for _, name := range strings.Fields(arg) {
		if n, err := machineOf(name); err == nil {
			out = append(out, n)
		}
	}
	return out
}
