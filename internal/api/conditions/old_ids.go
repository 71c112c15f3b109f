package conditions

import (
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/format/selector"
	"pace-node/internal/util/display"
	"pace-node/internal/util/suggest"
)

// addOldIDs adds the machines that lack files or secrets, because those are for a machine that they replace.
// The advice has a condition, because any machine can take the name of a removed one.
func (a *assessment) addOldIDs() {
	for _, old := range a.OldIDs[:min(len(a.OldIDs), maxNamed)] {
		format := "%s lacks files of push #%d, because they are for a removed machine. " +
			"If it replaces that machine, check that pace.yaml has its name, and push that folder again"
		if old.Unreadable {
			format = "%s replaces a removed machine, and the leader cannot read whether push #%d has files for that " +
				"machine. Push that folder again"
		}
		a.add(api.Problem{ID: OldID, Level: api.Warning, Remedy: a.pushAgain(old),
			Detail: fmt.Sprintf(format, a.name(old.Machine), old.Push)})
	}

	for _, secret := range a.SecretsForOldIDs[:min(len(a.SecretsForOldIDs), maxNamed)] {
		problem := api.Problem{ID: OldID, Level: api.Warning, Remedy: "sudo pacectl status", RunOn: "a voter",
			Detail: a.name(secret.Machine) + " lacks a secret, because that is for a removed machine"}
		if secret.Name != "" {
			problem.Detail = fmt.Sprintf("%s lacks the secret %s, because that is for a removed machine. "+
				"If it replaces that machine, set the secret again", a.name(secret.Machine), display.Word(secret.Name))
			problem.Remedy, problem.RunOn = suggest.SetSecret(secret.Name, secret.To), ""
		}
		a.add(problem)
	}
}

// pushAgain returns a command with the old push's --only, because other machines may have another folder.
// It selects only the one machine if that --only has ids, or if other machines may have a newer push.
func (a *assessment) pushAgain(old api.OldID) string {
	only := []string{a.name(old.Machine)}
	if a.Rollout != nil && (a.Recovery == nil || !a.Recovery.Paused) {
		isID := func(word string) bool { return !selector.IsFilter(word) }
		for _, push := range a.Rollout.History {
			if push.Number != old.Push {
				continue
			}
			if !slices.ContainsFunc(push.Only, isID) && !push.HasExceptions(a.Rollout.History) {
				only = push.Only
			}
		}
	}
	return strings.TrimSpace("pacectl push FOLDER " + display.Arguments("--only=", only))
}
