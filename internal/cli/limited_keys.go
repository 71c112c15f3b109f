package cli

import (
	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/slicesx"
)

// This file tells the operator what a limited key can reach. Such a key signs only for the machines that have certain
// labels, such as env=staging. Those labels are the key's limit.

const limitHint = "For example: pacectl trust --fleet ci.pub --only=env=staging"

// secretsInReach names the secrets on the machines within a limit. If one of those machines is a voter, that is every
// secret. After an error, it prints a note and returns nil.
func secretsInReach(s *session.Session, f *session.Fleet, only signed.Limit) []string {
	members, err := s.AllMembers()
	if err != nil {
		s.UI.Note("cannot list the machines within the limit: %s", api.FailureOf(err).Reason)
		return nil
	}
	members = slicesx.Filter(members, func(m member) bool { return only.Includes(m.Labels) })
	if len(members) == 0 {
		s.UI.Note("no machine has %s yet", only)
	}
	all, err := session.Fetch(s, api.ListSecrets)
	if err != nil {
		s.UI.Note("cannot list the secrets that the key can read: %s", api.FailureOf(err).Reason)
		return nil
	}
	return secretsOn(all.Secrets, members)
}
