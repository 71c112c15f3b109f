package planner_test

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"pace-node/internal/fleet"
	"pace-node/internal/planner/downloads"
)

// This file has the commands of the tests' world. WHO is all, an id or KEY=VALUE.
// FLAW is ok, all, or a label that decides a machine's kind, such as role=db, env=prod or web=yes.
//
//	push WHO FLAW [OPTION…]                        repush WHO N [OPTION…]    the files of the Nth last push
//	rollback [NUMBER [OPTION…]]                    replaces the last push, by default with the one before it
//	badrelease SEED    brokenlearner SEED          the incidents of incidents_test.go
//	order [WHO…]                                   the order of the pushes from now on
//	secret NAME WHO FLAW [now]                     unsecret NAME FLAW
//	label WHO KEY=VALUE                            label WHO KEY-    "x=bad…" and "disk-" make scripts fail
//	apply WHO [now]    resume [CHANGE…]    pause    unpause    hold WHO    release WHO
//	skip [CHANGE]                                  the command with which the status offers to go on without a stage
//	join ID KEY=VALUE…    remove WHO               an id that starts with v is a voter's
//	bystander                                      a Windows machine joins, for which no push has a script
//	powercut WHO                                   a boot cuts apply short, and then ready says "not now"
//	lose WHO    reset WHO                          a lost bundle; a disk that returns to its image at a boot
//	reboot WHO    promote WHO    demote WHO        a reboot by hand
//	helper all    helper some                      all voters get a helper, or all but v2
//	upgrade WHO FLAW    noupgrade                  the helper asks for a new version, or no longer does
//	renew WHO                                      the helper renews the certificate
//	tick    grant    run    wait                   one tick; one with late orders; until rest; the same for a day
//	ticks N    minutes N    days N                 several ticks; the clock jumps ahead
//	elect    restart    recover                    a new leader; one that also reads a snapshot; after a recovery
//
// The options of a push are large, reboot, repair, limited, canary=WHO, batch=N, failures=N, soak=MINUTES and
// timeout=MINUTES. restores=N makes it a rollback.
//
// These troubles take WHO, and last until "back WHO":
//
//	away, clone, stale, deaf       it is offline; shares its key; has not followed a recovery; refuses this leader
//	fulldisk, untrusting, optout   it cannot start, or takes no bundles on purpose
//	slow, hang, freeze             apply and the helper take long; apply runs until its timeout; it never ends
//	thinlink, trickle              downloads take far longer than usual; they report progress, and never end
//	sick, cutoff, drift            apply fails; apply cuts it off the network; check fails
//	edit                           somebody changes a placed file
//	notready, inuse, noreboot      ready says "not now"; a person blocks the reboot; it cannot reboot by itself
//	localhold                      its own administrator holds it
//	helperfails, helperdefers      the helper has no answer for it
//
// Commands for machines also take "failed" and "busy" for WHO.

func newWorld(script string) *world {
	w := &world{
		state: *fleet.New(), now: 1e9,
		secrets: map[string]*secret{}, flaws: map[change]string{}, victims: map[change][]victim{},
		wentAhead: map[change]bool{},
	}
	w.play(script)
	return w
}

// play does commands that are separated by semicolons.
func (w *world) play(script string) {
	for command := range strings.SplitSeq(script, ";") {
		if words := strings.Fields(command); len(words) > 0 {
			w.note("%s", strings.TrimSpace(command))
			w.do(words[0], words[1:])
		}
	}
}

func (w *world) do(command string, args []string) {
	switch command {
	case "push":
		p := &push{only: args[0], reboots: slices.Contains(args, "reboot"), large: slices.Contains(args, "large")}
		w.push(p, args[1], args[2:])
	case "repush":
		back, _ := strconv.Atoi(args[1])
		old := w.pushes[max(len(w.pushes)-back, 0)]
		p := &push{only: args[0], files: old.files, reboots: old.reboots, large: old.large}
		w.push(p, w.flaws[old.change], args[2:])
	case "rollback":
		w.rollBack(args)
	case "order":
		w.order = args
	case "secret":
		w.setSecret(args[0], args[1], args[2], len(args) > 3)
	case "unsecret":
		w.setSecret(args[0], "", args[1], false)
	case "label":
		key, value, _ := strings.Cut(strings.TrimSuffix(args[1], "-"), "=")
		w.label(w.choose(args[0]), key, value)
	case "apply":
		w.apply(w.choose(args[0]), len(args) > 1)
	case "resume":
		if len(args) == 0 {
			args = w.resumable()
			args = args[:min(len(args), 1)]
		}
		w.resume(args...)
	case "skip":
		w.skip(args...)
	case "pause", "unpause":
		w.paused = command == "pause"
		w.commit(fleet.Set{Name: fleet.SettingRolloutPaused, Value: fmt.Sprint(w.paused)})
	case "join":
		w.join(args[0], args[1:])
	case "tick", "grant":
		w.tick(command == "tick")
	case "ticks":
		count, _ := strconv.Atoi(args[0])
		for range count {
			w.tick(true)
		}
	case "minutes":
		count, _ := strconv.Atoi(args[0])
		w.now += int64(count) * 60
	case "days":
		count, _ := strconv.Atoi(args[0])
		w.now += int64(count) * day
	case "run":
		w.settle()
		w.checkAtRest()
	case "wait":
		w.waitADay()
		w.checkAtRest()
	case "elect", "restart":
		w.elect(command == "restart")
	case "recover":
		w.recoverFleet()
	case "bystander":
		w.addBystander()
	case "helper":
		w.helper = args[0]
	case "upgrade":
		w.wishUpgrade(w.choose(args[0]), args[1])
	case "noupgrade":
		for _, h := range w.hosts {
			h.wish = change{}
		}
	case "badrelease":
		seed, _ := strconv.ParseUint(args[0], 10, 64)
		w.checkBadRelease(newDice(seed))
	case "brokenlearner":
		seed, _ := strconv.ParseUint(args[0], 10, 64)
		w.checkBrokenLearner(newDice(seed))
	case "check":
		endings[args[0]](w)
	default:
		for _, h := range w.choose(args[0]) {
			w.happenTo(h, command)
		}
	}
}

func (w *world) choose(who string) []*host {
	return slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool {
		busy := h.attempt != 0 || h.rebootDue
		return !(h.matches(who) || (who == "failed" && h.failed) || (who == "busy" && busy))
	})
}

func (w *world) happenTo(h *host, command string) {
	switch command {
	case "away":
		h.away = h.id != w.leader
	case "clone", "stale", "deaf":
		if h.id != w.leader {
			h.away, h.absence = true, command
		}
	case "fulldisk", "untrusting", "optout":
		h.problem = command
	case "helperfails", "helperdefers":
		h.helperTrouble = command
	case "renew":
		w.renew(h)
	case "localhold":
		h.heldLocally = true
	case "hang", "freeze":
		h.hangs = true
		h.frozen = command == "freeze"
	case "thinlink":
		h.thinLink = true
	case "trickle":
		h.trickles = true
	case "slow":
		h.slow = true
	case "sick", "cutoff":
		h.sick = true
		h.losesNetwork = command == "cutoff"
	case "powercut":
		w.cutPower(h)
	case "notready":
		h.notReady = true
	case "inuse":
		h.inUse = true
	case "noreboot":
		h.cannotReboot = true
	case "reboot":
		if h.suspended != 0 && h.attempt == 0 && !h.away {
			h.attempt, h.suspended, h.ticksLeft, h.rebootDue = h.suspended, 0, 1, false
			h.grantedAt = w.now
			h.boots++
			w.report([]fleet.Report{{ID: h.id, Attempt: h.attempt, State: fleet.AttemptRunning, Rebooted: true}})
		}
	case "promote", "demote":
		if h.id != w.leader {
			if h.voter && command == "demote" && (h.attempt != 0 || h.rebootDue) {
				w.suspect(h)
			}
			h.voter = command == "promote"
			role := map[bool]fleet.Role{true: fleet.RoleVoter, false: fleet.RoleLearner}[h.voter]
			w.commit(fleet.SetRole{ID: h.id, Role: role})
		}
	case "drift":
		h.drifted = h.good != nil
	case "edit":
		h.edited = h.good != nil
	case "back":
		h.edited = false
		h.away, h.slow, h.sick, h.notReady, h.inUse, h.drifted = false, false, false, false, false, false
		h.absence, h.problem, h.helperTrouble = "", "", ""
		h.heldLocally, h.hangs, h.thinLink, h.trickles, h.losesNetwork = false, false, false, false, false
		if h.cannotReboot {
			h.cannotReboot = false
			w.happenTo(h, "reboot")
		}
	case "lose", "reset":
		if last := w.member(h).Deployment; last.State == fleet.AttemptApplied {
			if command == "reset" {
				h.boots++
				h.wasReset = !last.Rebooted
			}
			h.lose()
		}
	case "hold", "release":
		h.held = command == "hold"
		w.commit(fleet.SetHold{ID: h.id, Hold: fleet.Hold{On: h.held}})
		if h.held && (h.attempt != 0 || h.rebootDue) { // The operator lets another machine take over.
			w.excuse(h, nil)
		}
	case "remove":
		if !h.voter {
			if h.attempt != 0 || h.rebootDue {
				w.suspect(h)
			}
			w.commit(fleet.Remove{Machines: []string{h.id}})
			w.hosts = slices.DeleteFunc(w.hosts, func(other *host) bool { return other == h })
		}
	default:
		panic("unknown command " + command)
	}
}

// cutPower interrupts h's apply. Unless that skips ready, h is then left with parts of the bundle, and waits.
func (w *world) cutPower(h *host) {
	isApplying := h.attempt != 0 && h.started && !h.away
	if !isApplying || h.skipsReady {
		return
	}

	h.boots++
	h.notReady = true
	h.rebootDue = true // The fleet treats both alike. Here it also costs a reboot.
	w.report(h.end(fleet.Report{State: fleet.AttemptDeferred, RebootDue: true, Interrupted: true, Error: "not now"}))
}

// recoverFleet leaves the next leader as the only voter. That pauses the rollout.
func (w *world) recoverFleet() {
	w.elect(true)
	for _, h := range w.hosts {
		h.unheard = true
		if h.voter && h.id != w.leader && (h.attempt != 0 || h.rebootDue) {
			w.suspect(h)
		}
		h.voter = h.id == w.leader
	}

	w.commit(fleet.Recover{ID: w.leader, RecoveryID: fmt.Sprint(w.now)})
	w.paused = true
}

// bystander is a member, but no host: it must never get an attempt, and never delay one.
const bystander = "x1"

func (w *world) addBystander() {
	w.commit(fleet.Approve{Member: fleet.NewMember{ID: bystander, Key: sha256.Sum256([]byte(bystander))}})
	w.commit(fleet.Announce{ID: bystander, Name: bystander, Platform: "windows/amd64"})
	w.commit(fleet.SetProvision{ID: bystander, Provision: fleet.Provision{Exempt: true}})
}

// lose takes h's bundle away. The removals and requests that it has had are not repeated.
func (h *host) lose() {
	h.labels, h.lost = maps.Clone(h.labels), maps.Clone(h.lost)
	maps.DeleteFunc(h.labels, func(key, value string) bool { return value == "" && h.good.has(labelChange(key, "")) })
	maps.DeleteFunc(h.lost, func(_ string, c change) bool { return h.good.has(c) })
	if h.good.has(h.request) {
		h.request = change{}
	}
	h.unreported = cmp.Or(h.good, h.unreported)
	h.lostGood = cmp.Or(h.good, h.lostGood)
	h.good, h.drifted, h.edited = nil, false, false
}

func (w *world) join(id string, labels []string) {
	h := &host{id: id, voter: id[0] == 'v', labels: map[string]string{}}
	for _, label := range labels {
		key, value, _ := strings.Cut(label, "=")
		h.labels[key] = value
	}

	member := fleet.NewMember{ID: id, Key: sha256.Sum256([]byte(id)), Labels: h.labels}
	if w.leader == "" {
		w.leader = id
		w.commit(fleet.Create{FleetID: "fleet", Voter: member})
	} else {
		w.commit(fleet.Approve{Member: member})
	}
	w.commit(fleet.Announce{ID: id, Name: id, Platform: "linux/amd64"})
	if h.voter {
		w.commit(fleet.SetRole{ID: id, Role: fleet.RoleVoter})
	}
	w.hosts = append(w.hosts, h)
}

// waitADay lets all retries happen.
func (w *world) waitADay() {
	w.settle()
	for range 6 {
		needsTime := func(h *host) bool { return h.failed || h.drifted || h.edited || h.good == nil || h.hangs }
		if !slices.ContainsFunc(w.hosts, needsTime) {
			return
		}
		w.now += 16 * 60 * 60
		w.settle()
	}
}

// elect makes the next voter the leader, which knows only the replicated state.
func (w *world) elect(restart bool) {
	w.spreading, w.usual = nil, nil
	w.electedAt, w.pushesAtElection = w.now, len(w.pushes)
	for _, h := range w.hosts {
		h.spent = downloads.Spent{}
	}
	for _, h := range w.hosts {
		if h.voter && !h.away && h.id != w.leader {
			w.leader = h.id
			break
		}
	}

	if restart {
		state, err := fleet.Restore(w.state.View().Snapshot())
		require(err == nil, "a snapshot is unreadable", err)
		w.state = *state
	}
}
