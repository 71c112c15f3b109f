//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"pace-node/test/lab"
	"pace-node/test/madeup"
)

// Except in grow-nodes-* and grow-queue-*, the learners are only records, and so are offline. A new leader would wait
// for them for a while. So a command that cannot return at once is typed while the rollout is paused, and exits with 1.

func growthOfFleets() []growth {
	return []growth{
		growthOfMachines(), growthOfNodes(), growthOfQueue(), growthOfSecrets(), growthOfPushes(), growthOfLabels(),
		growthOfSigners(), growthOfInvites(), growthOfLog(), growthOfRows(), growthOfColumns(),
		growthOfFirstRows(),
	}
}

// otherMachines is the size of the fleet in which something else grows.
const otherMachines = 300

// addRecords adds made-up learners, and pushes a bundle that they lack.
func (f *fleetMeter) addRecords(count int) {
	f.send("push SITE KEY --soak=0")
	f.editRecords(fmt.Sprint("-add=", count))
}

// addOtherMachines adds made-up learners that are up to date, and pauses the rollout.
func (f *fleetMeter) addOtherMachines() {
	f.addRecords(f.r.size(otherMachines, 4))
	f.editRecords("-succeed")
	f.send("rollout pause")
}

func (f *fleetMeter) editSite() { lab.BundleFile(f.r, f.site+"/data", time.Now().String()) }

func records(flag string) step { return step{do: func(f *fleetMeter) { f.editRecords(flag) }} }

var editSite = step{do: (*fleetMeter).editSite}

// pageState needs signIn. The node keeps the page's state for a while, but forgets it after any action.
var pageState = once("page-state", "/api/state").after("/api/actions/stop-auto-approve {}")

// growthOfMachines lets labels, groups, arguments, holds and failures grow together with the machines.
func growthOfMachines() growth {
	prepare := func(f *fleetMeter, size int) {
		size = max(size, 10)
		f.addRecords(size)
		f.words["NAMES"] = madeup.Words("pc-%d", size)
		f.words["RACKS"] = madeup.Words("rack=%d", 1+size/26)
		f.words["ID"], f.words["OLD"] = f.id("pc-1"), f.id("pc-2")
	}
	single := []step{
		reads("status-new", "status"),
		records("-succeed"),
		reads("status", "status"),
		reads("check", "status --check", 1),
		reads("check-names", "status --check NAMES", 2),
		reads("check-labels", "status --check RACKS", 2),
		reads("machines", "machines"),
		reads("machines-names", "machines NAMES"),
		reads("machines-labels", "machines RACKS"),
		reads("machines-columns", "machines --columns=os"),
		reads("ansible", "machines --format=ansible-ssh"),
		reads("prometheus", "machines --format=prometheus"),
		reads("show", "show pc-1"),
		reads("queue", "queue --all"),
		reads("log", "log"),
		reads("history", "history"),
		reads("rollout", "rollout"),
		reads("helper", "helper"),
		reads("node", "node"),
		reads("key", "key"),
		reads("completion", "__complete show pc"),
		once("doctor", "doctor", 1),
		once("debug", "debug ZIP"),
		once("backup", "backup BACKUP"),
		once("set", "set enrollment.per-source=5").after("set enrollment.per-source=6"),
		reads("invite", "invite --yes"),
		reads("metrics", "/metrics"),

		signIn,
		pageState,
		reads("page-list", "/api/machines?first=30&labels"),
		reads("page-search", "/api/machines?first=30&search=pc-1"),
		reads("page-machine", "/api/machine?id= ID"),
		reads("page-removal", "/api/removal?id= ID"),
		reads("page-hold", `/api/actions/hold {"id":" ID "}`),
		once("page-release", `/api/actions/release {"id":" ID "}`).after("hold ID"),
		reads("page-apply", `/api/actions/reprovision {"id":" ID "}`),
		reads("page-apply-now", `/api/actions/apply-now {"id":" ID "}`),
		once("page-pause", "/api/actions/pause {}").after("rollout resume", 4),
		once("page-resume", "/api/actions/resume {}").after("rollout pause", 4),
	}
	forAll := []step{ // Each round undoes the one before, so it can be repeated.
		once("hold", "hold --all"),
		once("hold-names", "hold NAMES --for=1h"),
		once("status-held", "status"),
		once("release", "release --all"),
		once("apply", "apply --all --no-wait"),
		once("label", "label --all a=b KEY --no-wait --yes"),
		once("label-names", "label NAMES a=c KEY --no-wait"),
	}
	resume := once("resume", "rollout resume").after("rollout pause", 4) // A step of the leader often falls into it.
	inRollout := []step{
		once("pause", "rollout pause").after("rollout resume", 4),
		once("label-sign", "label --all --sign KEY --yes", 1, 75),
		editSite,
		once("push-stages", "push SITE KEY --order=env=staging --soak=0 --yes", 1),
		reads("status-stages", "status"),
		once("label-stages", "label env=staging role=x KEY --no-wait --yes"),
		resume, resume,

		records("-fail"),
		reads("status-failed", "status"),
		reads("rollout-failed", "rollout"),
		first("rollout pause"),
		{do: func(f *fleetMeter) { // Only a machine that has just joined can replace another.
			f.r.node(f.leader.Host, "birch").Start().Join(f.leader)
			f.words["NEW"] = f.id("birch")
		}},
		once("replace", "replace OLD NEW KEY --no-wait --yes"),
		signIn,
		{
			row: "page-remove", repeats: repeats,
			before: func(f *fleetMeter) {
				f.words["ID"], f.words["NAMES"] = f.id(f.words["NAMES"][3]), f.words["NAMES"][1:]
			},
			do: func(f *fleetMeter) { f.send(`/api/actions/remove {"id":" ID "}`) },
		},
		once("remove", "remove learner --yes"),
	}
	return fleetGrowth("machines", 200, prepare, slices.Concat(single, slices.Repeat(forAll, repeats), inRollout)...)
}

// startApplicants starts whole nodes, and waits until all of them ask to join.
func (f *fleetMeter) startApplicants(size int) {
	size = max(size, 4)
	f.words["COUNT"] = []string{strconv.Itoa(size)}
	host := f.leader.Host
	crowd := lab.Command(f.r.compileOnce("crowd", f.r.compileCrowd), "-dir", host.Dir, "-seed", f.leader.Endpoint,
		"-trust", f.leader.Dir+"/trusted-keys", "-count", strconv.Itoa(size))
	crowd.Stderr = os.Stderr
	host.Background(crowd)

	var list struct{ Rows []struct{ ID, Key string } }
	f.r.poll("all machines ask to join", 200*time.Millisecond, func() bool {
		lab.Check(f.r, json.Unmarshal([]byte(f.send("approve --list --json")), &list))
		return len(list.Rows) == size
	})
	f.words["ID"], f.words["ITS-KEY"] = []string{list.Rows[0].ID}, []string{"--key=" + list.Rows[0].Key}
	f.words["REJECTED"] = []string{list.Rows[1].ID}
}

// approveAll lets in all nodes of startApplicants. One of them must have been rejected.
func (f *fleetMeter) approveAll() {
	f.send("approve --all-for=1h")
	asked, _ := strconv.Atoi(f.words["COUNT"][0])
	f.r.awaitMetric(f.leader, `pace_sessions{kind="inbound"}`, asked-1, 200*time.Millisecond)
	f.leader.AwaitFleet("hears from all machines", func(fleet lab.Fleet) bool {
		isAwaited := func(m lab.Member) bool { return !m.Arrived }
		return len(fleet.Members) == asked && !slices.ContainsFunc(fleet.Members, isAwaited)
	})
}

// growthOfNodes has the commands that need whole nodes. Only the voter's CPU time counts, and not that of the learners.
func growthOfNodes() growth {
	return fleetGrowth("nodes", 10, (*fleetMeter).startApplicants,
		reads("approve-list", "approve --list"),
		once("approve", "approve ID ITS-KEY"),
		once("reject", "reject REJECTED"),
		step{row: "approve-all", repeats: 1, do: (*fleetMeter).approveAll},
		once("push", "push SITE KEY --soak=0"),
		editSite,
		once("diff", "diff SITE KEY", 3),
		first("push SITE KEY --soak=0"),
		once("rollback", "rollback KEY --yes"),
		once("run", "run --all KEY -- true"),
		once("run-batches", "run --all --batch=5 KEY -- true"),
		once("apply", "apply --all"),
		once("label", "label --all a=b KEY"),
		once("secret-set", "secret set token --all KEY"),
		once("trust", "trust --fleet ANOTHER KEY"),
		reads("history", "history ID"),
		reads("output", "output ID"),
		signIn,
		reads("page-output", "/api/output?id= ID"),
		once("promote", "promote ID --yes"),
		once("demote", "demote ID"),
	)
}

// growthOfQueue has whole nodes too, and a voter with a helper. The helper's CPU time does not count.
func growthOfQueue() growth {
	prepare := func(f *fleetMeter, size int) {
		n := f.leader
		n.Stop()
		n.Flags = append(n.Flags, "--provision-helper="+lab.Script(f.r, lab.TempDir(f.r)+"/helper", queueHelper))
		n.Start().Retry("approve", "--list")

		f.startApplicants(size)
		signIn.do(f)
		f.send("reject REJECTED")
		f.approveAll()
		n.AwaitFleet("has provisioned all machines", func(fleet lab.Fleet) bool {
			isAwaited := func(m lab.Member) bool { return m.Provisioning != "provisioned" }
			return !slices.ContainsFunc(fleet.Members, isAwaited)
		})
	}
	return fleetGrowth("queue", 10, prepare,
		reads("queue", "queue --all"),
		reads("helper", "helper"),
		reads("dry-run", "apply ID --dry-run"),
		pageState,
		once("apply", "apply --all"),
	)
}

func growthOfSecrets() growth {
	prepare := func(f *fleetMeter, size int) {
		f.editRecords(fmt.Sprint("-secrets=", size)) // Real ones would take a second each.
		f.addRecords(f.r.size(otherMachines, 4))
	}
	return fleetGrowth("secrets", 25, prepare,
		reads("status-new", "status"),
		reads("list-new", "secret list"),
		records("-succeed"), first("rollout pause"),
		reads("status", "status"),
		reads("list", "secret list"),
		reads("show", "show pc-1"),
		once("set", "secret set another --to=env=prod KEY --yes", 1),
		once("remove", "secret remove another --yes", 1, 75),
		once("label", "label env=staging env=prod KEY --no-wait --yes"),
		reads("status-pending", "status"),
		reads("machines-pending", "machines"),
	)
}

func growthOfPushes() growth {
	prepare := func(f *fleetMeter, size int) {
		f.addOtherMachines()
		for i := range size - 1 {
			f.editSite()
			f.send(fmt.Sprintf("push SITE KEY --only=pc-%d --only=role=r%[1]d --yes", i), 1)
		}
	}
	return fleetGrowth("pushes", 2, prepare,
		reads("status", "status"),
		reads("machines", "machines"),
		reads("history", "history"),
		reads("rollout", "rollout"),
		reads("log", "log"),
		signIn, pageState,
		once("label", "label --all a=b KEY --no-wait --yes"),
		editSite,
		once("push", "push SITE KEY --yes", 1),
	)
}

// growthOfLabels gives each machine more labels. It has three before, and may have 16.
func growthOfLabels() growth {
	prepare := func(f *fleetMeter, size int) {
		f.addOtherMachines()
		f.words["LABELS"] = madeup.Words("k%d=yes", size)
	}
	return fleetGrowth("labels", 1, prepare,
		once("label", "label --all LABELS KEY --no-wait --yes"),
		reads("status", "status"),
		reads("machines", "machines LABELS"),
		reads("ansible", "machines --format=ansible-ssh"),
	)
}

func growthOfSigners() growth {
	prepare := func(f *fleetMeter, size int) {
		for i := range size {
			f.send("trust --fleet KEY " + f.newKey(fmt.Sprint("signer", i)) + ".pub")
		}
	}
	return fleetGrowth("signers", 5, prepare,
		reads("list", "trust --fleet"),
		once("add", "trust --fleet ANOTHER KEY"),
		once("remove", "trust --fleet --remove another KEY"),
		once("push", "push SITE KEY --soak=0"),
		reads("status", "status"),
		reads("log", "log"),
		reads("invite", "invite --yes"),
	)
}

func growthOfInvites() growth {
	prepare := func(f *fleetMeter, size int) {
		f.addOtherMachines()
		for i := range size {
			f.send(fmt.Sprint("invite --yes --label=role=r", i))
		}
	}
	return fleetGrowth("invites", 25, prepare,
		reads("list", "invite list"),
		reads("create", "invite --yes"),
		reads("status", "status"),
	)
}

func growthOfLog() growth {
	prepare := func(f *fleetMeter, size int) {
		signIn.do(f)
		f.words["ID"] = f.id("alder")
		for i := range size {
			f.send(strings.ReplaceAll(`/api/actions/hold {"id":" ID ","reason":"N"}`, "N", strconv.Itoa(i)))
		}
	}
	return fleetGrowth("log", 100, prepare,
		reads("log", "log"),
		reads("log-machine", "log alder"),
		reads("history", "history alder"),
		pageState,
		reads("hold", "hold alder"),
	)
}
