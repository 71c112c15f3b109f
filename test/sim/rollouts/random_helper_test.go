package rollouts

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"pace-node/internal/node"
	"pace-node/internal/provision/helper"
	"pace-node/internal/system/process"
	"pace-node/test/sim"
)

// This file gives a scenario a helper.

// randomHelper is a default answer, or a program that adds values for each machine to that answer.
type randomHelper struct {
	file      string         // the answer, which is also the program's script; empty if the fleet has no helper
	voters    map[*host]bool // those that have it
	isProgram bool

	edition     int       // counts the edits that change the values
	editedAt    time.Time // or installed
	answerUntil time.Time // when an unusual answer ends; zero if there is none

	row int // counts the changes of the program's inventory, which the fleet cannot see; site.mu guards it
}

const shebang = "#!/bin/sh\n"

// valuesFor returns what the helper gives a machine, apart from the row.
func (r *randomHelper) valuesFor(id string, labels map[string]string) map[string]string {
	values := map[string]string{"edition": strconv.Itoa(r.edition)}
	if r.isProgram {
		values["id"] = id
		values["labels"] = fmt.Sprint(labels)
	}
	return values
}

// installHelper gives the voters a helper. In half of the fleets with several voters, the last one lacks it.
func (s *scenario) installHelper() {
	s.helper.file = filepath.Join(s.TempDir(), "helper.cmd") // Windows starts only a file with such an extension.
	s.helper.isProgram = s.random.IntN(4) > 0
	s.writeAnswer("")
	for i, voter := range s.voters {
		if i < 2 || s.random.IntN(2) == 0 {
			s.giveHelper(voter)
			s.until(patience, func() bool { return s.leader().Leads() })
		}
	}
	s.wait(5 * time.Second)
}

// installHelperLate gives a fleet its first helper just after a backup, which therefore does not know of it.
func (s *scenario) installHelperLate() {
	if s.helper.file == "" && len(s.voters) == 1 && s.calmFor(time.Second, s.voters...) && s.random.IntN(2) == 0 {
		s.installHelper()
	}
}

// giveHelper restarts a voter with the helper.
func (s *scenario) giveHelper(voter *host) {
	s.note("a person gives", voter.Name, "the helper")
	s.helper.voters[voter] = true
	s.helper.editedAt = time.Now()
	s.troubled[voter] = time.Now()

	option := sim.DefaultAnswer(s.helper.file)
	if s.helper.isProgram {
		option = func(c *node.Config) {
			c.Settings.Provision.Helper = `"` + filepath.ToSlash(s.helper.file) + `"`
			c.RunHelper = s.runHelper
		}
	}
	voter.Restart(voter.configure, option)
}

// writeAnswer edits the helper. extra is JSON for further fields of its answer, with a leading comma.
func (s *scenario) writeAnswer(extra string) {
	text := fmt.Sprintf(`{"configuration":{"edition":"%d"}%s}`, s.helper.edition, extra)
	if s.helper.isProgram {
		text = shebang + text
	}
	s.Must(os.WriteFile(s.helper.file, []byte(text), 0o700))
}

func (s *scenario) runHelper(_ context.Context, command process.Command) (process.Result, error) {
	var input helper.Input
	var answer helper.Answer
	script, err := os.ReadFile(s.helper.file)
	if err == nil {
		err = json.Unmarshal([]byte(strings.TrimPrefix(string(script), shebang)), &answer)
	}
	if err == nil {
		err = json.Unmarshal(command.Input, &input)
	}
	if err != nil {
		return process.Result{}, err
	}

	maps.Copy(answer.Configuration, input.Pace.Row)
	answer.Configuration["id"] = input.Identity
	answer.Configuration["labels"] = fmt.Sprint(input.Pace.Labels)
	s.locked(func() { answer.Configuration["row"] = strconv.Itoa(s.helper.row) })
	return process.Result{Stdout: sim.JSON(answer)}, nil
}

// changeRow changes the helper's inventory. It returns a test for values that are at least as new.
func (s *scenario) changeRow() (isNew func(values map[string]string) bool) {
	s.locked(func() { s.helper.row++ })
	row := s.helper.row
	return func(values map[string]string) bool {
		got, err := strconv.Atoi(values["row"])
		return err != nil || got >= row // A default answer has no row.
	}
}

// answerRandom gives the helper other values, or lets it defer or ask for an upgrade for a while. It then asks the
// helper about some hosts. The answer is always valid, because a node with an invalid one does not start.
func (s *scenario) answerRandom() {
	if s.helper.file == "" {
		return
	}
	const deferral, upgrade = `,"defer":true,"pace":{"retry_after":20}`, `,"upgrade":"99.0"`
	extra := oneOf(s, deferral, upgrade, "")
	s.helper.answerUntil = time.Now().Add(oneOf[time.Duration](s, 10, 45, 90) * time.Second)
	if extra == "" {
		s.helper.edition++
		s.helper.editedAt = time.Now()
		s.helper.answerUntil = time.Time{}
	}

	s.note("the helper answers with the edition", s.helper.edition, extra)
	s.writeAnswer(extra)
	oneOf(s, s.applyRandom, s.setRandomLabel)()
}

func (s *scenario) endUnusualAnswer() {
	if !s.helper.answerUntil.IsZero() && time.Now().After(s.helper.answerUntil) {
		s.helper.answerUntil = time.Time{}
		s.writeAnswer("")
	}
}

// leaderLacksHelper reports whether the fleet has had a helper, but its leader has none.
func (s *scenario) leaderLacksHelper() bool {
	return s.helper.file != "" && !s.helper.voters[s.leader()]
}

// chooseHelper records the leader's helper as the fleet's, if a recovery has lost the recorded voter.
// The status advises that. It returns nil if there is nothing to choose.
func (s *scenario) chooseHelper() *command {
	leader := s.leader()
	if !s.helper.voters[leader] || s.isHelperChosen() {
		return nil
	}
	s.note("a person chooses the helper of", leader.Name)
	return s.pacectl("helper", leader.ID())
}

func (s *scenario) isHelperChosen() bool {
	return slices.ContainsFunc(s.voters, func(voter *host) bool { return voter.ID() == s.view.Helper().Voter })
}
