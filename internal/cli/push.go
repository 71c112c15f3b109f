package cli

import (
	"bytes"
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	fleetstate "pace-node/internal/fleet"
	"pace-node/internal/rollout"
	"pace-node/internal/rollout/bundle"
)

// pushOptions are the flags of push.
type pushOptions struct {
	keyFile string
	limits  bundle.Limits
	policy  fleetstate.Policy
}

func (a *app) pushCmd() *cobra.Command {
	var options pushOptions
	cmd := &cobra.Command{
		Use:   "push FOLDER",
		Short: "Sign a configuration and roll it out",
		Long: "Sign a folder that has an apply script. Try it on one machine per system and role, then on all.\n" +
			"If the folder also has a check script, that must pass after apply, or the machine goes back.\n" +
			"The exit status is 1 if a machine needs attention or the rollout cannot finish.",
		Example:     "  pacectl push site\n  pacectl push site --via=alder --canary=role=staging --soak=5m",
		Args:        takes(1, 1),
		Annotations: handlesVia,
		RunE:        func(_ *cobra.Command, args []string) error { return a.push(args[0], options) },
	}

	flags := cmd.Flags()
	flags.StringVar(&options.keyFile, "key", "", "sign with the ssh key in `FILE` (default: your usual key)")
	flags.StringVar(&options.policy.Canary, "canary", "", "try it first on `MACHINE`, or on one with LABEL=VALUE")
	flags.DurationVar(&options.policy.Soak, "soak", 30*time.Second, "watch each canary and voter for `DURATION`")
	flags.IntVar(&options.policy.MaxFailures, "max-failures", 3, "stop when `N` learners have failed")
	flags.DurationVar(&options.limits.Timeout, "timeout", 0, "give apply `DURATION` to finish (default 30m)")
	flags.DurationVar(&options.limits.CheckTimeout, "check-timeout", 0, "give check `DURATION` to pass (default 1m)")
	return cmd
}

const pushHint = "Nothing was pushed. For help, run: pacectl push --help"

func (o pushOptions) validate() error {
	switch {
	case o.policy.Soak < 0 || o.policy.Soak > bundle.MaxSoak:
		return usageError(pushHint, "--soak must be between 0 and %s", bundle.MaxSoak)
	case o.policy.MaxFailures < 1 || o.policy.MaxFailures > fleetstate.MaxSetbacks:
		return usageError(pushHint, "--max-failures must be between 1 and %d", fleetstate.MaxSetbacks)
	case o.limits.Timeout < 0 || o.limits.CheckTimeout < 0:
		return usageError(pushHint, "a timeout cannot be negative")
	}
	return nil
}

func (a *app) push(folder string, options pushOptions) error {
	if err := options.validate(); err != nil {
		return err
	}
	file, err := a.sign(folder, options)
	if err != nil {
		return err
	}

	policy := options.policy
	header, err := bundle.ReadHeader(bytes.NewReader(file))
	if err != nil {
		return err
	}
	a.progress("signed %s with %s", bundle.Version(header.Serial), header.Key)
	if err := a.upload(file, policy); err != nil {
		return err
	}

	if policy.Soak > quietTimeout {
		a.progress("Each canary and voter must stay healthy for %s. To shorten that, push with --soak=5s.", policy.Soak)
	}
	return a.watchRollout(header.Serial)
}

// sign returns the bundle file for a folder.
func (a *app) sign(folder string, options pushOptions) ([]byte, error) {
	archive, err := bundle.Pack(folder)
	if err != nil {
		return nil, usageError(pushHint, "%v", err)
	}
	key, err := loadSigningKey(options.keyFile)
	if err != nil {
		return nil, err
	}
	f, err := a.fleetToSignFor()
	if err != nil {
		return nil, err
	}

	serial, err := a.nextSerial(f)
	if err != nil {
		return nil, err
	}
	return bundle.Sign(archive, f.FleetID, serial, options.limits, key)
}

func (a *app) upload(file []byte, policy fleetstate.Policy) error {
	if canary := policy.Canary; canary != "" && !strings.Contains(canary, "=") {
		_, m, err := a.member(canary)
		if err != nil {
			return err
		}
		policy.Canary = m.ID
	}

	ctx, cancel := context.WithTimeout(a.ctx, rollout.PushTimeout)
	defer cancel()
	for _, part := range rollout.PushRequests(file, policy) {
		if _, err := api.Push.Call(ctx, a.send, part); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) progress(format string, args ...any) {
	if !a.json {
		_ = a.print(nil, func(t *text) { t.line(format, args...) }) // the result reports a broken stdout
	}
}
