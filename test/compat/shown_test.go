package compat

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor/trust"
	"pace-node/test/sim"
)

// shown is the content of shownFile.
type shown struct {
	At        time.Time      `json:"at"`
	Documents map[string]any `json:"documents"`
}

// passing names the fields that depend on the moment or the build, or that hold text for people.
// So do all that end in "_ms".
var passing = []string{"view", "conditions", "platform", "version", "system", "what", "why"}

// documents returns what the running fleet shows, as decoded JSON.
func (s *site) documents() map[string]any {
	var metrics []string
	for line := range strings.Lines(s.voter.MetricsPage()) {
		if strings.HasPrefix(line, "# TYPE pace_") {
			metrics = append(metrics, strings.TrimSpace(strings.TrimPrefix(line, "# TYPE ")))
		}
	}

	return s.decoded(map[string]any{
		"fleet":   s.voter.Fleet(),
		"log":     sim.Ask(s.voter, api.GetAudit, api.None{}),
		"invites": sim.Ask(s.voter, api.ListInvites, api.None{}),
		"secrets": sim.Ask(s.voter, api.ListSecrets, api.None{}),
		"signers": sim.Ask(s.voter, api.GetSigners, api.None{}),
		"helper":  sim.Ask(s.voter, api.GetHelper, api.None{}),
		"rows":    sim.Ask(s.voter, api.GetRows, api.RowsQuery{}),
		"metrics": metrics,
		"learner": s.learnersOwn(),
	})
}

// learnersOwn returns what the learner knows without a voter.
func (s *site) learnersOwn() map[string]any {
	home := trust.Locate(s.learner.Dir)
	keys, err := home.Keys()
	s.Must(err)
	following, err := home.Following()
	s.Must(err)

	members := map[string]any{}
	for _, m := range s.learner.Fleet().Members {
		members[m.ID] = map[string]any{"name": m.Name, "key": m.Key, "role": m.Role, "labels": m.Labels}
	}
	return s.decoded(map[string]any{
		"fleet":         s.learner.FleetID(),
		"members":       members,
		"trusted_keys":  keys,
		"signer_list":   following.ID,
		"removed_keys":  following.Removed,
		"configuration": s.learner.Query().ConfigDigest,
	})
}

func (s *site) decoded(v any) (document map[string]any) {
	s.Must(json.Unmarshal(sim.JSON(v), &document))
	return document
}

// dropPassing deletes the passing fields of decoded JSON, at any depth.
func dropPassing(document any) {
	switch document := document.(type) {
	case map[string]any:
		for name, value := range document {
			if slices.Contains(passing, name) || strings.HasSuffix(name, "_ms") {
				delete(document, name)
			}
			dropPassing(value)
		}
	case []any:
		for _, entry := range document {
			dropPassing(entry)
		}
	}
}
