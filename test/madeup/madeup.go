// Package madeup gives a real voter thousands of members that are only records. No node runs for them.
// test/figures also compiles it with earlier checkouts, so it must use nothing that commit a6405529 lacks.
package madeup

import (
	"context"
	"fmt"
	"slices"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/membership"
	"pace-node/internal/util/version"
)

// Add approves the learners pc-0, pc-1 and so on. Half of them have env=staging, and the others env=prod.
// Each has a rack to itself, and shares its role with nine others. So labels and groups grow with the fleet.
// Each also has a signed change of labels to itself, as after "pacectl approve --label".
func Add(ctx context.Context, voter *membership.Manager, count int) error {
	for i := range count {
		key := identity.NewPrivateKey([32]byte{1: byte(i >> 8), 2: byte(i), 3: 78}).Public()
		member := fleet.NewMember{
			ID: key.MachineID(), Key: key, Name: fmt.Sprint("pc-", i), Format: fleet.Format,
			Platform: version.Platform(), Version: version.Version,
			Endpoints: wire.Endpoints{Fleet: fmt.Sprintf("127.1.%d.%d:6674", i/250, 1+i%250)},
			Labels: map[string]string{
				"env": []string{"staging", "prod"}[i%2], "rack": fmt.Sprint(i), "role": fmt.Sprint("r", i/10),
			},
		}
		signed := &fleet.LabelChange{Signed: "made up", Serial: 1, Writes: []string{"env", "rack", "role"}}
		command := fleet.Command{Payload: fleet.Approve{Member: member, LabelChange: signed}}
		command.By = voter.Status().Key.String()
		if _, err := voter.Propose(ctx, command); err != nil {
			return err
		}
	}
	return nil
}

// AddSecrets adds the secrets s0, s1 and so on, for env=prod. The voter lacks their values.
func AddSecrets(ctx context.Context, voter *membership.Manager, count int) error {
	for i, name := range Words("s%d", count) {
		secret := fleet.Secret{Name: name, To: []string{"env=prod"}, Serial: 1, Digest: fmt.Sprintf("%064x", i)}
		if _, err := voter.Propose(ctx, fleet.Command{Payload: fleet.SetSecret{Secret: secret}}); err != nil {
			return err
		}
	}
	return nil
}

// Report gives each learner an attempt with all that it lacks, which ends in this state.
// Each learner needs a push, and the rollout must not be paused.
func Report(ctx context.Context, voter *membership.Manager, state fleet.AttemptState) error {
	v := voter.View()
	perCommand := 1 + 600/(20+len(v.Secrets())) // A command has a limited size.
	learners := slices.DeleteFunc(slices.Collect(v.Members()), func(m fleet.Member) bool {
		return m.Role != fleet.RoleLearner
	})

	for batch := range slices.Chunk(learners, perCommand) {
		grant := fleet.Grant{PlanRevision: fleet.MaxChangeNumber} // The voter's own attempt must not outdate it.
		for _, m := range batch {
			push := v.Rollout().NewestFor(&m).Number
			attempt := fleet.Attempt{ID: m.ID, Push: push, PushToCredit: push}
			for _, c := range slices.Concat([]fleet.Change{fleet.PushChange(push)}, v.Pending(&m)) {
				attempt.Carried = append(attempt.Carried, fleet.Part{Change: c})
			}
			grant.Attempts = append(grant.Attempts, attempt)
		}
		granted, err := voter.Propose(ctx, fleet.Command{Payload: grant})
		if err != nil {
			return err
		}

		var results fleet.RecordReports
		for _, m := range batch {
			results.Reports = append(results.Reports, fleet.Report{ID: m.ID, Attempt: granted.Revision, State: state})
		}
		if _, err := voter.Propose(ctx, fleet.Command{Payload: results}); err != nil {
			return err
		}
	}
	return nil
}

// Words returns count words, each with its number in place of the %d in format.
func Words(format string, count int) (words []string) {
	for i := range count {
		words = append(words, fmt.Sprintf(format, i))
	}
	return words
}
