package signing

// Labels choose what a bundle does, so they are signed. A voter may be hacked, so the workstation does not sign labels
// that a voter reports. It signs the labels and the selector that the operator has typed, and the machines' ids.

import (
	"maps"
	"slices"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/fleet"
	"pace-node/internal/format/selector"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/util/slicesx"
	"pace-node/internal/util/suggest"
)

// maxBatchBytes limits the ids and names in one signed change. That leaves 5 KiB for labels and signature.
const maxBatchBytes = terms.MaxSignedLabels - (5 << 10)

// LabelSigner signs changes of labels. It loads its key once, so that approving several machines asks for the
// passphrase once.
type LabelSigner struct {
	KeyFile string     // the --key flag; may be empty
	Key     ssh.Signer // nil until it is needed

	loadErr error // why Key could not be loaded
}

// Requests returns the requests that make a change on members. change has the labels and the typed selector.
// The requests are signed, unless the fleet has no signing key and the operator has named none.
func (l *LabelSigner) Requests(
	s *session.Session, f *session.Fleet, change signed.LabelChange, members []session.Member,
) ([]api.LabelRequest, error) {
	return l.Sign(s, f, inBatches(change, f.InTurn(members))) // Each batch begins to roll out when it arrives.
}

// Sign is Requests for changes that have their machines, and are small enough to sign. It returns a request for each.
// No machine may be in two of the changes, because they share a serial.
func (l *LabelSigner) Sign(
	s *session.Session, f *session.Fleet, changes []signed.LabelChange,
) (requests []api.LabelRequest, err error) {
	var ids []string
	for _, change := range changes {
		ids = append(ids, change.Machines...)
	}
	requirements, err := s.Call(api.GetLabelSigning, api.LabelQuery{Machines: ids})
	if err != nil {
		return nil, err
	}

	if !requirements.Required && l.KeyFile == "" {
		s.UI.Note("this fleet has no signing key, so the labels are not signed. " +
			"Bundles see only signed labels, so before a first push, run: " + suggest.SignLabels)
		for _, change := range changes {
			requests = append(requests, api.LabelRequest{Unsigned: change.LabelEdit})
		}
		return requests, nil
	}

	// A change gets a timestamp as its serial, so this computer's clock must agree with the leader's.
	if err := CheckClocks(s, f); err != nil {
		return nil, err
	}
	if l.Key == nil && l.loadErr == nil {
		l.Key, l.loadErr = LoadKey(s.UI, l.KeyFile)
	}
	if l.loadErr != nil {
		return nil, l.loadErr
	}
	// The serial must exceed the serial of these machines' last change of labels.
	serial, err := SerialAfter(s, f, requirements.Serial)
	if err != nil {
		return nil, err
	}

	for _, change := range changes {
		change.Fleet, change.Serial = f.FleetID, serial
		document, err := change.Sign(l.Key)
		if err != nil {
			return nil, err
		}
		requests = append(requests, api.LabelRequest{Signed: document})
	}
	return requests, nil
}

// inBatches splits a change into parts that are small enough to sign. Each part has at most fleet.MaxLabeled machines.
//
// A word of the selector is a machine's name, or a filter that can select several machines. Each part gets all filters,
// but only the names of its own machines. Say the selector is "env=prod birch". Then every part has env=prod, but only
// the part with birch's id also has the name birch.
func inBatches(change signed.LabelChange, members []session.Member) (batches []signed.LabelChange) {
	filters := slicesx.Filter(change.Selector, selector.IsFilter)
	typed := selector.NamesIn(change.Selector)
	size := 0 // of the last batch's ids and names, in bytes
	for _, m := range members {
		var names []string // One word is enough, even if the operator has named m twice.
		if word, isNamed := typed.Of(m.ID, m.Name); isNamed {
			names = []string{word}
		}

		memberSize := 0 // as JSON
		for _, word := range append([]string{m.ID}, names...) {
			memberSize += len(word) + len(`"",`)
		}
		size += memberSize

		hasRoomForMachine := len(batches) > 0 && len(batches[len(batches)-1].Machines) != fleet.MaxLabeled
		if !hasRoomForMachine || size > maxBatchBytes {
			next := change
			next.Selector = slices.Clone(filters)
			batches = append(batches, next)
			size = memberSize
		}

		batch := &batches[len(batches)-1]
		batch.Machines = append(batch.Machines, m.ID)
		batch.Selector = append(batch.Selector, names...)
	}
	return batches
}

// SendLabels sends the result of LabelSigner.Requests. It returns a sentence for each of the members, by id, and the
// revision of the last change.
func SendLabels(
	s *session.Session, requests []api.LabelRequest, members []session.Member,
) (map[string]string, uint64, error) {
	results := map[string]string{}
	var revision uint64
	for _, request := range requests {
		done, err := s.Call(api.Label, request)
		if err != nil {
			for _, m := range slicesx.Filter(members, func(m session.Member) bool { return results[m.ID] != "" }) {
				s.UI.Note("done before the error: %s", results[m.ID])
			}
			return nil, 0, err
		}
		maps.Copy(results, done.Results)
		revision = done.Revision
	}
	return results, revision, nil
}
