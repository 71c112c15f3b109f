package rollouts

import (
	"maps"
	"slices"
	"strings"
	"time"

	"pace-node/internal/format/messages"
	"pace-node/internal/format/terms"
	"pace-node/internal/planner"
)

// This file gives the changes of a scenario lists of files, edits those files by hand, and has the rules for them.

var shopEnv = native("/etc/shop/env")

const (
	// Every host has the secret "password". A voter has no role.
	roleField     = `{{ .Labels.role | default "" }}`
	passwordField = `{{ secret "password" }}`
	envTemplate   = roleField + ":" + passwordField

	handEdit = "edited by hand"
)

// addRandomList gives most changes some files. Some are the same as in other changes.
func (s *scenario) addRandomList(c *change) {
	if s.random.IntN(4) == 0 {
		return
	}

	c.lacksApply = s.random.IntN(3) == 0
	c.list = []entry{{to: motd, text: oneOf(s, "Hello", c.name)}}
	for _, e := range []entry{
		{to: shopEnv, text: envTemplate, reloads: true},
		{to: shopConf, text: c.name, reloads: true, role: oneOf(s, "", "web")},
		{to: native("/etc/shop/conf.d/") + oneOf(s, "a", "b"), text: "extra", reloads: oneOf(s, true, false)},
	} {
		if s.random.IntN(3) > 0 {
			c.list = append(c.list, e)
		}
	}
}

// breakReload makes a bad change fail in the command of a file. The command reads the role from that file, so it works
// again once a revert has put the file back.
func (s *scenario) breakReload(c *change) {
	name := c.name
	c.lacksApply = true // The rules see an attempt by its script, and apply would come too late.
	c.list = slices.DeleteFunc(c.list, func(e entry) bool { return e.to == shopEnv })
	c.list = append(c.list, entry{to: shopEnv, text: envTemplate + ":" + name, reloads: true})
	c.reload = failsIf(func(h *host) bool {
		role, _, _ := strings.Cut(h.read(shopEnv), ":")
		return s.breaksRole(name, role)
	})
}

// editByHand overwrites a file that each list has. It reports whether the host has such a list.
func (s *scenario) editByHand(h *host) bool {
	if text := h.read(motd); text == "" || text == handEdit {
		return false
	}
	s.note("somebody edits a file on", h.Name)
	h.edit(motd, handEdit)
	s.edited[h] = time.Now()
	return true
}

// filesOf returns the files that an attempt has placed on its host, by their paths.
func (s *scenario) filesOf(t *trial) map[string]string {
	var list []entry
	s.locked(func() { list = s.changes[t.bundle].list })

	files := map[string]string{}
	render := strings.NewReplacer(roleField, t.labels["role"], passwordField, t.secrets["password"])
	for _, e := range list {
		if e.role == "" || e.role == t.labels["role"] {
			files[e.to] = render.Replace(e.text)
		}
	}
	return files
}

// checkFiles checks each host whose attempt has just ended. After a success, and after a revert, it must have exactly
// the files of its last success. checkTarget adds that this success is the target of each host that is up to date.
func (s *scenario) checkFiles() {
	for _, h := range s.hosts {
		status := s.attempts[h]
		reverted := status.Phase == messages.Failed && status.Reverted && status.RevertError == ""
		if (status.Phase != messages.Applied && !reverted) || s.filesChecked[h] == status.AttemptID {
			continue
		}
		s.filesChecked[h] = status.AttemptID

		var r record
		s.locked(func() { r = *s.record(h) })
		got, want := h.placed(), s.filesOf(r.good)
		if got[motd] == handEdit && !s.edited[h].Before(r.placedAt) {
			delete(got, motd) // An edited file stays until the next attempt.
			delete(want, motd)
		}

		if status.Current == 0 { // It has no previous bundle to return to, so the revert has only taken new files back.
			maps.DeleteFunc(got, func(path, _ string) bool { return want[path] != "" })
			clear(want)
		}
		if !maps.Equal(got, want) {
			s.Fatalf("%s has ended %s with the files %v, want %v", h.Name, status.Phase, got, want)
		}
	}
}

// checkDrift checks that a host which is up to date is shown as drifted if it has been edited, and only then.
func (s *scenario) checkDrift(h *host, state planner.State, drift string) {
	const noticed = 2 * driftTime // A restart of the node begins the wait for its check again.

	editedAt, wasEdited := s.edited[h]
	if drift != "" && !wasEdited && !s.mayOweCommand(h, drift) {
		s.Fatalf("nobody has edited %s, but it is shown with the drift %q", h.Name, drift)
	}
	if state != planner.UpToDate || drift != "" || !wasEdited || time.Since(editedAt) < noticed {
		return
	}
	if s.calmFor(noticed, h) && s.calmFor(noticed, s.voters...) && s.hasEditedFile(h) {
		s.Fatalf("%s has an edited file, and is shown as up to date without drift", h.Name)
	}
}

// mayOweCommand reports whether drift can name a file that went without its command. That happens if a label has moved
// the host out of the limit of the key that has signed that command.
func (s *scenario) mayOweCommand(h *host, drift string) (hasMoved bool) {
	s.locked(func() {
		r := s.record(h)
		leftLimit := func(t *trial) bool { return t.labels["env"] != r.last.labels["env"] && t.limited }
		hasMoved = slices.ContainsFunc(r.allTrials(), leftLimit)
	})
	return hasMoved && strings.HasPrefix(drift, terms.UnlistedDrift)
}

// hasEditedFile reports whether a file that the host's bundle lists is still edited.
func (s *scenario) hasEditedFile(h *host) (edited bool) {
	s.locked(func() { edited = h.has.list != nil })
	return edited && h.read(motd) == handEdit
}
