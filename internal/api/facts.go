package api

import (
	"context"
	"errors"
	"slices"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
)

// FactsQuery asks another voter for the facts that have changed. Facts are not in the fleet's state, so the voters
// copy them from each other. The answer comes in parts, and each query asks for one part.
type FactsQuery struct {
	// Since is the Version of an earlier answer, and asks only for what has changed after it. 0 asks for
	// everything. A Version is valid only for the voter that gave it, and only until that voter restarts.
	Since uint64 `json:"since,omitempty"`
	After string `json:"after,omitempty"` // FactsList.Next of the previous part; "" for the first part
}

// FactsList has machines' facts, sorted by id. It answers CopyFacts.
type FactsList struct {
	Machines []MachineFacts `json:"machines"`
	Version  uint64         `json:"version"`          // rises each time a machine reports its facts, comes or goes
	LedMS    int64          `json:"led_ms,omitempty"` // the fleet's clock: for how long it has had a leader
	Next     string         `json:"next,omitempty"`   // if another part follows: the last id in this part
}

// MachineFacts is what a voter remembers of one machine.
type MachineFacts struct {
	ID         string     `json:"id"`
	Facts      wire.Facts `json:"facts,omitempty"`
	ReportedMS *int64     `json:"reported_ms,omitempty"` // milliseconds since the machine reported the facts
	HeardMS    *int64     `json:"heard_ms,omitempty"`    // milliseconds since the machine was last online
	LedMS      *int64     `json:"led_ms,omitempty"`      // FactsList.LedMS at that time, or at its approval
	Online     bool       `json:"online,omitempty"`      // at this voter, until a later answer says otherwise
	Left       bool       `json:"left,omitempty"`        // a voter has watched it go offline
	From       string     `json:"from,omitempty"`        // see MemberStatus.ConnectsFrom
	BehindNAT  bool       `json:"behind_nat,omitempty"`
}

// ReadFacts requests all parts of a list, and joins them. The result has the Version and LedMS of the first part.
// Say alder is in the first part, and reports new facts before the last part is read. A next query with the last part's
// Version would miss those facts.
func ReadFacts(ctx context.Context, send Caller, query FactsQuery) (all FactsList, err error) {
	invalid := func(m MachineFacts) bool { return !wire.ValidID(m.ID) || !m.Facts.Valid() }
	for {
		part, err := CopyFacts.Call(ctx, send, query)
		if err != nil {
			return FactsList{}, err
		}
		if query.After == "" { // the first part
			all.Version = part.Version
			all.LedMS = part.LedMS
		}

		all.Machines = append(all.Machines, part.Machines...)

		// A hacked node must not announce further parts for ever.
		endless := part.Next != "" && (len(part.Machines) == 0 || len(all.Machines) > fleet.MaxMembers)
		switch {
		case endless || slices.ContainsFunc(part.Machines, invalid):
			return FactsList{}, errors.New("the node's list of facts is invalid")
		case part.Next == "":
			return all, nil
		}
		query.After = part.Next
	}
}
