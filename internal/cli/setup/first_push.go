package setup

import (
	"fmt"
	"maps"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
)

// describeFirstPush says when new hosts get the newest push that selects them, in sentences.
func describeFirstPush(status *session.Fleet, push api.Pushed, hosts []*target) (sentences []string) {
	namesByDelay := map[string][]string{}
	for _, t := range hosts {
		delay := delayOf(status, push, push.Order.StageOf(&fleet.Member{Labels: t.labels}))
		namesByDelay[delay] = append(namesByDelay[delay], t.Name)
	}

	for _, delay := range slices.Sorted(maps.Keys(namesByDelay)) {
		names := ui.List(namesByDelay[delay])
		sentence := fmt.Sprintf("Push #%d goes to %s at once.", push.Number, names)
		if delay != "" {
			sentence = fmt.Sprintf("Push #%d %s. Meanwhile, %s may get an earlier push, or none. "+
				"To see more, run: pacectl rollout", push.Number, delay, names)
		}
		sentences = append(sentences, sentence)
	}
	return sentences
}

// delayOf says what keeps a push from a new machine in a stage, such as "is stopped". It returns "" if nothing does.
func delayOf(status *session.Fleet, push api.Pushed, stage int) string {
	switch {
	case push.Outcome == api.PushStopped:
		return "is stopped"
	case status.Paused():
		return "waits for the end of the pause"
	}

	for _, verdict := range status.Rollout.Changes {
		current := verdict.Stage
		// Number counts from 1, and stage from 0.
		waitsEarlier := current != nil && current.Next != "" && current.Number <= stage
		if verdict.Change == session.PushName(push.Number) && waitsEarlier {
			return "waits for the stage " + current.Machines
		}
	}
	if stage > 0 && push.Machines == 0 { // The leader names no stage while no member waits behind it.
		return "has yet to pass the earlier stages"
	}
	return ""
}
