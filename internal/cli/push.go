package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/limit"
	"pace-node/internal/rollout"
	"pace-node/internal/rollout/bundle"
	"pace-node/internal/wire"
)

const (
	pushPoll       = 100 * time.Millisecond // plus a millisecond per machine
	quietTimeout   = 20 * time.Second       // after this long without output, push says what it waits for
	stallTimeout   = 15 * time.Second       // for a rollout that waits for a canary or a voter
	restartTimeout = 10 * time.Minute       // for a node that does not answer: the bundle may restart it
)

func (a *app) pushCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "push FOLDER",
		Short: "Sign a configuration and roll it out",
		Long: "Sign a folder that has an apply script, and run it on one machine, then on all.\n" +
			"The exit status is 1 if a machine fails or the rollout cannot finish.",
		Example:     "  pacectl push site\n  pacectl push site --via=alder --canary=role=staging",
		Args:        takes(1, 1),
		Annotations: handlesVia,
	}
	key := cmd.Flags().String("key", "", "sign with the ssh key in `FILE` (default: your usual key)")
	canary := cmd.Flags().String("canary", "", "try it first on `MACHINE`, or on one with LABEL=VALUE")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		file, err := a.sign(args[0], *key)
		if err != nil {
			return err
		}
		if a.via != "" {
			asJSON := fmt.Sprint("--json=", a.json)
			return a.ssh(bytes.NewReader(file), a.Stdout, "push", "-", "--canary="+*canary, asJSON)
		}
		header, err := bundle.ReadHeader(bytes.NewReader(file))
		if err != nil {
			return err
		}
		a.progress("signed %s with %s", bundle.Version(header.Serial), header.Key)
		if err := a.upload(file, *canary); err != nil {
			return err
		}
		return a.followRollout(header.Serial)
	}
	return cmd
}

// sign returns the bundle file for a folder. For "-", it reads a signed file from stdin, as --via sends it.
func (a *app) sign(folder, keyFile string) ([]byte, error) {
	if folder == "-" {
		return io.ReadAll(io.LimitReader(a.Stdin, bundle.MaxSize))
	}
	archive, err := bundle.Pack(folder)
	if err != nil {
		return nil, usageError("Nothing was pushed. For help, run: pacectl push --help", "%v", err)
	}
	key, err := bundle.LoadSigner(keyFile, nil)
	if err != nil {
		return nil, usageError("Name your ssh key with --key=FILE, or create one with ssh-keygen.", "%v", err)
	}
	status, err := a.statusVia()
	if err != nil {
		return nil, err
	}
	if status.View.Mode == "learner" {
		voter := api.Word(cmp.Or(status.Leader, &api.Machine{Name: "VOTER"}).Name)
		return nil, refusal("refused-by-rule", "Run it on "+voter+", or add --via="+voter, "a learner cannot push")
	}
	last := cmp.Or(status.Rollout, &api.Rollout{}).Serial
	return bundle.Sign(archive, status.FleetID, bundle.NextSerial(time.Now(), last), bundle.Limits{}, key)
}

// statusVia fetches the fleet's status from the --via host, if there is one.
func (a *app) statusVia() (*api.FleetStatus, error) {
	if a.via == "" {
		return fetch[api.FleetStatus](a, "overview")
	}
	var out bytes.Buffer
	err := a.ssh(strings.NewReader(""), &out, "status", "--json")
	if failed, _ := decode[api.FailureDocument](out.Bytes(), nil); failed != nil && failed.Error.Exit != 0 {
		return nil, &failed.Error
	}
	return decode[api.FleetStatus](out.Bytes(), err)
}

func (a *app) upload(file []byte, canary string) error {
	if canary != "" && !strings.Contains(canary, "=") {
		_, m, err := a.member(canary)
		if err != nil {
			return err
		}
		canary = m.ID
	}
	ctx, cancel := context.WithTimeout(a.ctx, rollout.PushTimeout)
	defer cancel()
	slow := *a
	slow.ctx, slow.client = ctx, nil
	defer slow.disconnect()
	for _, part := range rollout.PushRequests(file, canary) {
		payload, _ := json.Marshal(part) // strings, numbers and bytes always encode
		if _, err := slow.call(wire.VerbPush, payload); err != nil {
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

// followRollout prints each batch that ends, until the rollout is done, paused or stuck.
func (a *app) followRollout(serial int64) error {
	printed, heard, moved := 0, time.Now(), time.Now()
	lastLine, awaited := time.Now(), ""
	for wait := pushPoll; time.Since(heard) < restartTimeout && limit.Sleep(a.ctx, wait); {
		f, err := a.fleet()
		if err != nil || f.leaderless() || f.Rollout == nil || f.Rollout.Serial < serial {
			a.disconnect()
			continue
		}
		r := f.Rollout
		if r.Serial > serial {
			return refusal("replaced", "To see it, run: pacectl rollout", "a newer push, %s, took over", r.Bundle)
		}
		heard, wait = time.Now(), pushPoll+time.Duration(len(f.Members))*time.Millisecond
		if r.Why == "" {
			moved = heard
		}
		idle := r.Done || len(f.inState("applying")) == 0
		for ; printed < len(r.Batches)-pick(idle, 0, 1); printed++ {
			b := r.Batches[printed]
			a.progress("%-8s %-12s %-10s %3ds", pick(b.Canary, "canary", fmt.Sprint("batch ", printed)),
				pick(b.Machines == 1, b.First, count(b.Machines, "machine")),
				pick(b.Applied == b.Machines, "up to date", fmt.Sprint(b.Machines-b.Applied, " failed")), b.Seconds)
			lastLine = heard
		}
		if what := f.awaited(); what != awaited && !r.Done && r.Why == "" && time.Since(lastLine) > quietTimeout {
			a.progress("waiting for %s", what)
			lastLine, awaited = heard, what
		}
		if r.Done || r.Paused && idle || !r.Paused && time.Since(moved) > stallTimeout {
			err := a.print(f.FleetStatus, func(t *text) {
				if n := len(f.Members); len(f.inState("up to date")) == n {
					t.line("%d of %d up to date", n, n)
				} else {
					a.printRollout(t, f)
				}
			})
			if r.Done && len(f.inState("failed")) == 0 {
				return err
			}
			return exitStatus(config.ExitFailed)
		}
	}
	return &api.Failure{Code: "interrupted", Exit: config.ExitFailed,
		Reason: "stopped watching, but the rollout continues", Remedy: "To see it, run: pacectl rollout"}
}

// awaited names what a running rollout waits for.
func (f *fleet) awaited() string {
	if applying := f.inState("applying"); len(applying) > 0 {
		return "apply to finish on " + list(each(applying, f.name))
	}
	return "the leader to reach the machines"
}
