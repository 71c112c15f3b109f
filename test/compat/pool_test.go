package compat

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/membership/invite"
	"pace-node/test/sim"
)

// This file has what format 3 adds: an inventory, and a pool whose machine has been re-imaged.

// poolFile has the pool's invite.
const poolFile = "pool-invite"

// The frozen data holds these values, so they can never change.
const (
	pooledName  = "render1"
	waitingName = "render2" // has a row, but no machine
	rowValue    = "a value of its row"
)

// buildPool leaves the pool's machine switched off, so that a later version must re-image it.
func (s *site) buildPool(chain signed.Chain) {
	image := s.voter.PoolInvite("render")
	image.Trust = s.key.Public.Marshal()
	image.Signers = chain.Latest().ID
	s.write(poolFile, []byte("PACE_JOIN="+image.Encode()+"\n"))
	first := s.bootImage()

	rows := map[string]fleet.Row{}
	for name, m := range map[string]*sim.Machine{pooledName: first, s.learner.Name: s.learner} {
		rows[m.ID()] = fleet.NewRow(name, nil, map[string]string{"row": rowValue})
	}
	names := []string{pooledName, waitingName, s.learner.Name}
	sim.Ask(s.voter, api.SetRows, api.RowsRequest{Part: fleet.LastRows, Command: 1, AddNames: names, Rows: rows})
	s.Within(patience, hasRow(first), hasRow(s.learner), s.upToDate(s.Running()...))
	first.Crash()

	second := s.bootImage()
	s.Within(patience, hasRow(second))
	second.Stop()
}

// bootImage starts an empty machine with the pool's invite, and waits until it has applied the bundle.
func (s *site) bootImage() *sim.Machine {
	s.Helper()
	image, err := invite.Parse(string(s.read(poolFile)))
	s.Must(err)
	m := s.add(sim.Named(pooledName))
	_, err = pacectl(m).AcceptInvite(s.Context(), image)
	s.Must(err)

	m.Start()
	s.Within(patience, m.Follows(s.voter), m.ProvisionedBy(s.voter), s.upToDate(m))
	return m
}

func hasRow(m *sim.Machine) sim.Check {
	return func() bool {
		var values struct{ Row string }
		text, _ := os.ReadFile(m.Path("provisioned/current/configuration.json"))
		return json.Unmarshal(text, &values) == nil && values.Row == rowValue
	}
}

// confirmRows ends the doubt after a restore, as an unchanged inventory does. The backup must have had all rows.
func (s thawed) confirmRows() {
	seen := s.voter.View().Inventory().Changed
	sim.Ask(s.voter, api.SetRows, api.RowsRequest{Seen: seen, Part: fleet.LastRows, Command: 2})

	s.Equal(s.voter.Entry(s.learner).Row.DecodeValues(), map[string]string{"row": rowValue})
	s.Equal(s.voter.View().WaitingRows(), []string{waitingName})
}

// hasPool is false for the folders of earlier formats.
func hasPool(folder string) bool {
	_, err := os.Stat(filepath.Join(folder, poolFile))
	return err == nil
}

// checkPool shows that a re-imaged machine takes its old entry, and gets the row that was stored for it.
func (s thawed) checkPool() {
	s.startFleet()
	time.Sleep(time.Minute)
	members := s.voter.View().Len()

	m := s.bootImage()
	s.Within(patience, hasRow(m), hasRow(s.learner))
	s.Equal(s.voter.View().Len(), members)
	s.Equal(s.voter.View().WaitingRows(), []string{waitingName})
}
