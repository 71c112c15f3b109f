package executor

// This file runs each Call, whether it has come through the root unit's socket or from inside the node.

import (
	"context"
	"errors"
	"io"

	"pace-node/internal/executor/secrets"
	"pace-node/internal/executor/trust"
)

// dispatch runs a call's method. file is the bundle or the archive that follows the call.
func (a *applier) dispatch(ctx context.Context, request Call, file io.Reader) (answer Reply, err error) {
	// Until the state is loaded, each call tries again, so a repaired or deleted state file needs no restart.
	// If the file is still damaged, the methods that need the state report that.
	if !a.store.isLoaded() {
		_ = a.loadAndResume()
	}

	switch request.Method {
	case MethodStage:
		answer.Lacking, err = a.stage(ctx, request.Job.Request, request.Offered, file)
	case MethodStart:
		err = a.start(request.Job, file)
	case MethodConfirm:
		err = a.confirm(confirmation{Attempt: request.Attempt, Phase: request.Phase, Problem: request.Problem})
	case MethodAbandon:
		err = a.abandon(request.Job.AttemptID)
	case MethodCheck:
		a.runs.RemoveUnusedStdout() // Checks come regularly, so they also delete the old output of commands.
		a.largeFiles.RemoveOldStaged()
		answer.Status, err = a.check(request.Brief)
	case MethodDrift:
		answer.Drift, err = a.drift()
	case MethodFacts:
		answer.Facts, err = a.facts()
	case MethodAcceptedState:
		answer.AcceptedState, err = a.acceptedState(request.Self.Fleet)
	case MethodWithdraw:
		err = a.withdrawWithoutAttempt(request.Job.Request)
	case MethodDeferral:
		answer.Deferral, err = a.deferral()
	case MethodOutput:
		answer.Chunk, err = a.history.output(request.Output)
	case MethodCommand:
		answer.Command, err = a.runs.Answer(ctx, request.Command, file)
	case MethodSigners:
		err = a.verifier.FollowSigners(request.Self, request.Signers)
	case MethodSecretFiles:
		answer.SecretFiles, err = a.folders.placed.SecretFiles(ctx)
	case MethodRemains:
		answer.Remains, err = a.folders.placed.Remains(ctx, request.Secret)
	case MethodBind:
		err = a.verifier.BindKeysForNode(request.Self.Fleet)
	case MethodLeave:
		a.largeFiles.DropStaged()
		err = a.withdrawAll()
	case MethodDeleteValues:
		err = secrets.DeleteHelperFiles(a.home)
	case MethodWait:
		answer.BootID = a.Power.BootID()
		answer.Status, err = a.wait(ctx, request.Attempt, request.Phase, request.Line)
	default:
		err = errors.New("unknown request to the bundle service")
	}
	return answer, err
}

// InProcess answers the same calls inside the node, on a machine without a root unit.
type InProcess struct{ applier *applier }

// NewInProcess returns the executor for home. Call Resume next. Only one executor may use a Home at a time.
func NewInProcess(home trust.Home, o Options) InProcess {
	return InProcess{applier: newApplier(home, o)}
}

// Resume loads the state, and continues an unfinished attempt in the background.
func (p InProcess) Resume() { p.applier.resume() }

// Do answers one call.
func (p InProcess) Do(ctx context.Context, request Call, file io.Reader) (Reply, error) {
	return p.applier.dispatch(ctx, request, file)
}

// CanReboot reports whether this machine reboots when a bundle asks for it.
func (p InProcess) CanReboot() bool { return p.applier.Power.CanReboot() }

// Close leaves a running apply or undo to the next process, which waits for it.
func (p InProcess) Close() { p.applier.close() }
