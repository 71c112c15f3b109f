package planner_test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// This file has the commands that start or resume a change. commands_test.go has their syntax.

// order is an operator's command that waits for a verdict.
type order struct {
	text     string
	question planner.Question
	// needs returns what a machine must have from the command. It returns false if that is nothing, or is replaced.
	needs func(*world, *host) (change, bool)
}

func (w *world) push(p *push, flaw string, options []string) {
	p.number = len(w.pushes) + 1
	p.name = fmt.Sprint("#", p.number)
	if p.files == 0 {
		p.files = p.number
	}

	release := fleet.Push{Bundle: p.bundle(), Archive: fmt.Sprint(p.files), Unix: true}
	release.MaxFailures = limit
	for _, who := range w.order {
		order := append(slices.Clone(release.Order), fleet.Stage{Only: fleet.Selector{who}})
		if len(w.hostsOf(order, len(order)-1)) > 0 { // pacectl refuses an empty stage.
			release.Order = order
		}
	}
	for _, option := range options {
		setOption(&release, option)
	}
	if release.Limited {
		p.only = staging
	}
	p.policy, p.limited = release.Policy, release.Limited
	if p.only != "all" {
		release.Only = fleet.Selector{p.only}
	}
	if len(w.choose(p.only)) == 0 {
		return
	}

	w.notePassed(p)
	w.commit(fleet.AddPush{Push: release})
	w.pushes = append(w.pushes, p)
	w.flaws[p.change] = flaw
	if !p.limited {
		w.pushedAt = w.now
	}
	for _, h := range w.choose(p.only) {
		h.urgent = change{}
		isQuick := !p.large && !h.slow && h.hasGoodLink()
		if isQuick && h.problem == "" { // The others download it when they are told to.
			h.stored = p.bundle()
		}
	}
	w.expect(p.name, planner.Question{Push: release.Serial}, func(w *world, h *host) (change, bool) {
		return p.change, w.newestFor(h) == p
	})
}

// rollBack gives the machines of the last push the files of an earlier push. args may have its number, and options.
func (w *world) rollBack(args []string) {
	last := w.pushes[len(w.pushes)-1]
	number := max(last.number-1, 1)
	if len(args) > 0 {
		number, _ = strconv.Atoi(args[0])
		args = args[1:]
	}
	w.play(fmt.Sprintf("repush %s %d restores=%d %s", last.only, last.number-number+1, number, strings.Join(args, " ")))
}

// staging is the limit of the key "ci".
const staging = "env=staging"

func setOption(push *fleet.Push, option string) {
	name, value, _ := strings.Cut(option, "=")
	number, _ := strconv.Atoi(value)

	switch name {
	case "repair":
		push.Repair = true
	case "restores":
		push.Origin.Restores = number
	case "limited":
		push.Limited, push.Signer = true, "ci"
	case "canary":
		push.Canary = value
	case "batch":
		push.Batch = number
	case "failures":
		push.MaxFailures = number
	case "soak":
		push.Soak = time.Duration(number) * time.Minute
		push.RollbackSoak = push.Soak
	case "timeout":
		push.Timeout = time.Duration(number) * time.Minute
	}
}

func (w *world) expect(text string, q planner.Question, needs func(*world, *host) (change, bool)) {
	q.Revision = w.state.View().Revision()
	w.orders = append(w.orders, order{text, q, needs})
}

// setSecret removes the secret if to is empty.
func (w *world) setSecret(name, to, flaw string, now bool) {
	w.serial++
	old := w.secrets[name]
	value := &secret{change{"secret:" + name, w.serial}, to}
	removal := change{value.name + "-", w.serial}

	switch {
	case to != "":
		stored := fleet.Secret{Name: name, To: []string{to}, Serial: int64(w.serial), Digest: strings.Repeat("a", 64)}
		w.commit(fleet.SetSecret{Secret: stored, SkipReady: now})
		w.secrets[name] = value
		w.flaws[value.change] = flaw
	case old != nil:
		w.commit(fleet.RemoveSecret{Name: name})
		delete(w.secrets, name)
		w.flaws[removal] = flaw
	default:
		return
	}

	w.latest = with(w.latest, name, value.version)
	for _, h := range w.hosts {
		earlier, lost := h.lost[name]
		had := (old != nil && h.matches(old.to)) || (lost && !h.good.has(earlier))
		had = had || w.mayHaveFromEarlierLabel(h, name)
		if had && h.granted {
			h.lost = with(h.lost, name, removal)
		}
		w.regain(h)
		if h.matches(to) {
			h.noteLatest(value.change, now)
		} else if had && h.granted {
			h.noteLatest(removal, now)
		}
	}
	w.expect(value.name, planner.Question{Secret: name}, func(w *world, h *host) (change, bool) {
		if w.secrets[name] == value && h.matches(to) {
			return value.change, true
		}
		return removal, h.lost[name] == removal && w.latest[name] == value.version
	})
}

// mayHaveFromEarlierLabel reports whether the fleet takes a secret from h because h has yet to apply a label.
func (w *world) mayHaveFromEarlierLabel(h *host, name string) bool {
	stored, _ := w.state.View().Secret(name)
	removal := fleet.Change{Kind: fleet.OfSecretRemoval, Number: stored.Revision}
	return slices.Contains(w.member(h).Deployment.Pending, removal)
}

// noteLatest records that c is h's latest change, and whether it came with --now.
func (h *host) noteLatest(c change, now bool) {
	h.urgent = change{}
	if now {
		h.urgent = c
	}
}

// regain forgets the removal of the secrets that h gets again.
func (w *world) regain(h *host) {
	h.lost = maps.Clone(h.lost)
	maps.DeleteFunc(h.lost, func(name string, _ change) bool {
		return w.secrets[name] != nil && h.matches(w.secrets[name].to)
	})
}

func idsOf(hosts []*host) (ids []string) {
	for _, h := range hosts {
		ids = append(ids, h.id)
	}
	return ids
}

// label removes the label if value is empty.
func (w *world) label(hosts []*host, key, value string) {
	c := labelChange(key, value)
	if strings.HasPrefix(value, "bad") || c.name == "disk-" {
		w.flaws[c] = "all"
	}
	hosts = slices.DeleteFunc(hosts, func(h *host) bool { return h.labels[key] == value })
	ids := idsOf(hosts)
	if len(ids) == 0 {
		return
	}

	w.endSkips(c)
	for chunk := range slices.Chunk(ids, fleet.MaxLabeled) {
		edit := fleet.LabelEdit{Machines: chunk, Assign: map[string]string{key: value}}
		if value == "" {
			edit = fleet.LabelEdit{Machines: chunk, Remove: []string{key}}
		}
		w.commit(fleet.Label{LabelEdit: edit})
	}
	for _, h := range hosts {
		h.labels = with(h.labels, key, value)
		h.urgent = change{}
		h.hasAnswer = false
		h.lostGood = nil
		w.regain(h)
		h.unreported = h.unreported.without(c)
		h.good = h.good.without(c) // A label that returns to an earlier value applies again.
		if h.attempt != 0 && h.started && !slices.Contains(h.last.carried, c) {
			h.last = h.last.without(c)
		}
	}

	for _, h := range w.hosts {
		h.stoppedBy = nil // A label that nobody has any more no longer counts towards the limit of failures.
	}

	question := planner.Question{Labels: map[string]string{key: value}, Machines: ids}
	w.expect(c.name, question, func(_ *world, h *host) (change, bool) {
		has, known := h.labels[key]
		return c, known && has == value && slices.Contains(ids, h.id)
	})
}

func (w *world) apply(hosts []*host, now bool) {
	hosts = slices.DeleteFunc(hosts, func(h *host) bool { return h.held || w.paused }) // The leader refuses those.
	if len(hosts) == 0 {
		return
	}

	w.serial++
	request := fleet.Change{Kind: fleet.OfApply, Number: uint64(w.serial)}
	c := change{name: w.state.View().NameOfChange(request)}
	for _, h := range hosts {
		w.askHelper(h)
		w.commit(fleet.Reapply{ID: h.id, Change: request, SkipReady: now})
		h.request = c
		h.noteLatest(c, now)
	}
	question := planner.Question{Apply: request.Number, Machines: idsOf(hosts)}
	w.expect(c.name, question, func(_ *world, h *host) (change, bool) { return c, h.request == c })
}

// resumable returns the arguments for "rollout resume" that the status names.
func (w *world) resumable() (names []string) {
	for _, verdict := range planner.New(w.state.View(), w.observe()).Changes() {
		if verdict.Resume != "" && !slices.Contains(names, verdict.Resume) {
			names = append(names, verdict.Resume)
		}
	}
	return names
}

// resume finds each change by its name, as the leader does. A bad change may then break one more machine.
func (w *world) resume(names ...string) {
	for _, name := range names {
		v := w.state.View()
		failures := v.Rollout().Failures
		at := slices.IndexFunc(failures, func(f fleet.Failure) bool { return v.NameOfChange(f.Change) == name })
		skips := planner.New(v, w.observe()).SkipsOfUnhealthy(name)
		require(at >= 0 || len(skips) > 0, "(d) the resume that the status names is refused", name)

		w.note("  resume %s", name)
		for _, skip := range skips {
			w.commit(fleet.AddSkip{Skip: skip})
		}
		if at >= 0 {
			w.commit(fleet.Resume{Change: failures[at].Change})
		}
		maps.DeleteFunc(w.victims, func(c change, _ []victim) bool { return c.name == name })
	}
}
