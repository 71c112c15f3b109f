package provision

import (
	"encoding/json"
	"errors"
	"regexp"
	"strings"

	"pace-node/internal/queue"
	"pace-node/internal/wire"
)

var versionPattern = regexp.MustCompile(`^[0-9A-Za-z][0-9A-Za-z.+~_-]{0,63}$`)

func readUpgrade(raw json.RawMessage, a *Answer) error {
	if err := json.Unmarshal(raw, &a.Upgrade); err != nil {
		return err
	}
	if a.Upgrade != "" && !versionPattern.MatchString(a.Upgrade) {
		return errors.New("invalid version")
	}
	return nil
}

func runsVersion(inventory json.RawMessage, version string) bool {
	i, _ := wire.DecodeDocument[wire.Inventory](inventory)
	return strings.TrimPrefix(i.Version, "v") == strings.TrimPrefix(version, "v")
}

// upgrade hands a machine to the rollout. The run ends without the usual delay, so the next round configures it.
func (p *Provisioner) upgrade(r *run, version string) queue.Result {
	result := queue.Result{Outcome: queue.OutcomeUpgraded, Stage: queue.StageHelper}
	switch requested, err := p.deps.Upgrade(r.ctx, r.job.ID, version); {
	case err != nil:
		result.Outcome, result.Error = queue.OutcomeError, "cannot upgrade to "+version+": "+err.Error()
	case !requested:
		result.Outcome, result.RetryAfter = queue.OutcomeDeferred, p.cfg.Interval
	}
	return result
}
