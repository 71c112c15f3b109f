package executor

// This file shortens the answer to "pacectl diff", because the output of a command is limited.

import (
	"encoding/json"

	"pace-node/internal/executor/run"
	"pace-node/internal/format/clip"
	"pace-node/internal/format/messages"
)

const (
	maxDiffPerFile  = 16 << 10 // bytes, so that one new file does not hide the lines of all others
	maxDiffCommands = 32       // further commands are left out
)

// encodeDiff returns JSON that fits into the output of a command. It drops the lines of changes first, and then
// changes.
func encodeDiff(d messages.Diff) []byte {
	size := func(value any) int {
		encoded, _ := json.Marshal(value)
		return len(encoded) + 1
	}

	all := d.Changes
	d.Changes = []messages.FileChange{}
	for i, command := range d.Commands {
		d.Commands[i] = clip.Head(command, clip.MaxError)
	}
	d.Commands = d.Commands[:min(len(d.Commands), maxDiffCommands)]
	room := run.MaxOutput - size(d) - size(`"more":1000000`)

	var lines []string
	for _, change := range all {
		lines = append(lines, change.Lines)
		if change.Lines != "" {
			change.Lines = ""
			change.Notes = append(change.Notes, "long, not shown")
		}
		if room -= size(change); room < 0 {
			break
		}
		d.Changes = append(d.Changes, change)
	}
	d.More = len(all) - len(d.Changes)

	for i := range d.Changes {
		if needed := size(lines[i]); lines[i] != "" && needed <= min(room, maxDiffPerFile) {
			room -= needed
			d.Changes[i].Lines = lines[i]
			d.Changes[i].Notes = all[i].Notes
		}
	}
	encoded, _ := json.Marshal(d)
	return encoded
}
