package executor

// This file connects package run, which runs signed commands, to the applier.

import (
	"context"

	"pace-node/internal/executor/run"
	"pace-node/internal/format/clip"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
)

// bundles gives the commands of "pacectl run" what they need from the applier. It implements run.Bundles.
type bundles struct{ *applier }

func (a bundles) Current(fleet string) (run.Bundle, error) {
	s, err := a.store.current()
	bundle := run.Bundle{
		LatestAttempt: s.Status.Attempt, Secrets: a.folders.secretsOf(s.LastGood), SeenSecrets: s.Secrets,
	}
	if s.Status.Fleet == fleet {
		bundle.Serial = s.Status.Current
	}
	for _, b := range s.bundlesInUse() {
		bundle.InUse = bundle.InUse || b.Fleet == fleet
	}
	return bundle, err
}

func (a bundles) Diff(ctx context.Context, cmd signed.Command, w *run.Workspace) messages.RunResult {
	ctx, cancel := context.WithTimeout(ctx, cmd.Timeout)
	defer cancel()

	diff, err := a.compare(ctx, cmd, w)
	if err != nil {
		return messages.RunResult{State: messages.RunFailed, Reason: clip.Error(err.Error())}
	}
	return messages.RunResult{State: messages.RunSucceeded, ExitCode: new(0), Output: encodeDiff(diff)}
}
