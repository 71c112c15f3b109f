package rollouts

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// This file gives a scenario an inventory, and compares the hosts with the operator's file.

// rowColumn is the file's only column of values. Every helper of a scenario passes it on.
const rowColumn = "threads"

// fileRow is a line of the operator's file. Each cell but the name may be empty.
type fileRow struct{ name, value, zone, env string }

// inventoryFile is one version of the operator's file. It is never changed.
type inventoryFile map[*host]fileRow

// randomInventory is what the operator knows about the inventory.
type randomInventory struct {
	isUsed   bool
	versions []inventoryFile // the last is the current one
	isDue    bool            // the fleet may lack the current version
	// beforePush has, by id, the value that a command has delivered while no push was for that machine.
	beforePush map[string]string

	// site.mu guards the rest.
	sent     []*sentFile // the versions that the fleet may have; several, after a command has got no answer
	requests int         // counts all that were sent
}

// sentFile is a version that the fleet may have, until it stores another one after this revision.
type sentFile struct {
	file     inventoryFile
	revision uint64
}

func (s *scenario) useInventory() {
	s.inventory = randomInventory{isUsed: true, versions: []inventoryFile{{}}, sent: []*sentFile{{}}}
	s.inventory.beforePush = map[string]string{}
}

func (r *randomInventory) current() inventoryFile { return r.versions[len(r.versions)-1] }

// editInventory goes back to an earlier file, or adds, changes and drops some rows. It then delivers the file.
func (s *scenario) editInventory() {
	if versions := s.inventory.versions; len(versions) > 1 && s.random.IntN(4) == 0 {
		s.deliverFile(versions[len(versions)-2])
		return
	}

	file := maps.Clone(s.inventory.current())
	ids, isBad := s.someMembers(s.hosts), s.random.IntN(4) == 0
	for _, h := range s.hosts {
		if !slices.Contains(ids, h.ID()) {
			continue
		}
		row, exists := file[h]
		if !exists {
			row.name = s.name("row")
		}
		switch kind := s.random.IntN(6); {
		case exists && kind == 0:
			delete(file, h)
			continue
		case exists && kind == 1:
			row.zone = oneOf(s, "", "east", "west")
		case kind == 2:
			row.env = oneOf(s, "staging", "prod")
			fallthrough
		default:
			row.value = s.name(rowColumn)
			if isBad {
				s.makeBad(row.value, anyRole, "web")
			}
		}
		file[h] = row
	}
	s.deliverFile(file)
}

// deliverFile makes a file the current one, and runs "pacectl inventory" with it.
func (s *scenario) deliverFile(file inventoryFile) *command {
	r := &s.inventory
	file = maps.Clone(file)
	maps.DeleteFunc(file, func(h *host, _ fileRow) bool {
		_, listed := s.view.Member(h.ID())
		return !listed
	})
	r.versions = append(r.versions, file)
	r.isDue = true

	table := []string{"name,id,labels.zone,labels.env," + rowColumn}
	for _, h := range s.hosts {
		if row, exists := file[h]; exists {
			table = append(table, strings.Join([]string{row.name, h.ID(), row.zone, row.env, row.value}, ","))
			s.note("the row of", h.Name, "is", row)
		}
	}

	// Commands overlap, so this one promises nothing once another has sent its file.
	var requests int
	s.locked(func() { requests = r.requests })
	isLatest := func() (isLatest bool) {
		s.locked(func() { isLatest = r.requests == requests })
		return isLatest
	}
	c := s.start(cli.Env{ClockError: s.clockError()}, s.filePromise(file, isLatest),
		s.inventoryArguments(strings.Join(table, " "), "--yes", "--prune")...)
	c.intercept = s.watchBatches(file, &requests)

	checkVerdict, version := c.onExit, len(r.versions)
	c.onExit = func() {
		var verdict api.Verdict
		if json.Unmarshal([]byte(c.stdout.String()), &verdict) == nil && verdict.Change != "" && isLatest() {
			r.isDue = version != len(r.versions)
			s.locked(func() { r.sent = []*sentFile{{file: file}} })
			s.noteRowsBeforePush(file)
		} else {
			r.isDue = true
		}
		checkVerdict()
	}
	return c
}

// noteRowsBeforePush is for a file that the fleet has stored. A machine's first push is no part of a later
// "pacectl inventory" that leaves its value as it is.
func (s *scenario) noteRowsBeforePush(file inventoryFile) {
	for h, row := range file {
		if m, isListed := s.view.Member(h.ID()); isListed && s.view.Rollout().NewestFor(&m) == nil {
			s.inventory.beforePush[m.ID] = row.value
		}
	}
}

func (s *scenario) filePromise(file inventoryFile, isLatest func() bool) promise {
	values := map[string]string{} // by id
	for h, row := range file {
		values[h.ID()] = row.value
	}
	var want string // checkVerdict asks about one machine at a time.
	return promise{
		isFor: func(m *fleet.Member, verdict *api.Verdict) bool {
			want = values[m.ID]
			at := slices.IndexFunc(verdict.Machines, func(line planner.MachineVerdict) bool { return line.ID == m.ID })
			isHeld := at >= 0 && verdict.Machines[at].Outcome == planner.OutcomeHeld
			// The command must then say nothing of that machine.
			awaitsOnlyItsPush := at < 0 && m.Deployment.LastSuccess.Push == 0 && s.inventory.beforePush[m.ID] == want
			return want != "" && !awaitsOnlyItsPush && isLatest() && !isHeld
		},
		isIn: func(t *trial, _ *api.Verdict) bool { return t.values[rowColumn] == want },
	}
}

// watchBatches returns a command's intercept, which notes what the fleet may have stored. A file is a single batch.
// It adds the command's own batches to requests.
func (s *scenario) watchBatches(file inventoryFile, requests *int) func(api.Caller) api.Caller {
	r := &s.inventory
	return func(node api.Caller) api.Caller {
		return func(ctx context.Context, request api.Request) ([]byte, error) {
			var batch struct{ Request api.RowsRequest }
			if request.Name != api.SetRows.Name() || json.Unmarshal(request.Payload, &batch) != nil {
				return node(ctx, request)
			}
			sent := &sentFile{file: file, revision: batch.Request.Seen}
			s.locked(func() {
				r.sent = append(r.sent, sent)
				r.requests++
				*requests++
			})

			answer, err := node(ctx, request)
			var done api.Done
			if err == nil && json.Unmarshal(answer, &done) == nil {
				s.locked(func() {
					sent.revision = done.Revision
					isOlder := func(other *sentFile) bool { return other.revision < done.Revision }
					r.sent = slices.DeleteFunc(r.sent, isOlder)
				})
			}
			return answer, err
		}
	}
}

// fixInventory delivers a file without bad values, unless the fleet is known to have one. It then returns nil.
func (s *scenario) fixInventory() *command {
	if len(s.inventory.versions) < 2 {
		return nil
	}
	file := maps.Clone(s.inventory.current())
	for _, h := range s.hosts {
		if row := file[h]; s.isBad(row.value) {
			row.value = s.name(rowColumn)
			file[h] = row
		}
	}
	if !s.inventory.isDue && maps.Equal(file, s.inventory.current()) {
		return nil
	}
	return s.deliverFile(file)
}

// doubtInventory follows a recovery, which also turns the revisions back.
// A backup from before the first inventory knows nothing of it, so the fleet then has the empty file.
func (s *scenario) doubtInventory() {
	r := &s.inventory
	r.isDue = true
	s.locked(func() {
		for _, sent := range r.sent {
			sent.revision = 0
		}
		if !s.view.HasInventory() {
			r.sent = append(r.sent, &sentFile{})
		}
	})
}

// expectMovedRow is called before "pacectl replace". The operator then puts the new id into the file.
func (s *scenario) expectMovedRow(old, fresh *host) {
	r := &s.inventory
	if len(r.versions) < 2 {
		return
	}
	file := maps.Clone(r.current())
	if row, exists := file[old]; exists {
		file[fresh] = row
		delete(file, old)
		r.versions = []inventoryFile{{}, file}
		s.locked(func() { r.sent = append(r.sent, &sentFile{file: file}) })
	}
}

// checkRow checks that h, which is shown as up to date, has the value and the zone of its row in the operator's file.
// values are from its disk. checkTarget compares those with what its bundle has seen.
func (s *scenario) checkRow(h *host, shown *api.MemberStatus, values map[string]string) {
	var rows []fileRow
	s.locked(func() {
		for _, sent := range s.inventory.sent {
			rows = append(rows, sent.file[h])
		}
	})
	if len(rows) == 0 {
		return
	}

	value, zone := values[rowColumn], shown.Labels["zone"]
	isRight := func(row fileRow) bool { return row.value == value && (row.zone == "" || row.zone == zone) }
	if !slices.ContainsFunc(rows, isRight) {
		s.Fatalf("%s is shown as up to date with %q and the zone %q, but its row is %v", h.Name, value, zone, rows)
	}
	if len(rows) == 1 && value != "" {
		s.compared["rows"]++
	}
}
