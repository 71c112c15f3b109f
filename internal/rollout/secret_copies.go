package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/formation"
	"pace-node/internal/store"
	"pace-node/internal/util/async"
)

// This file copies the values of all secrets to every voter. No other machine gets them all.
// Each value is a signed file. The fleet's state has only the file's digest.

const copyTimeout = 5 * time.Second

func (s *Service) openSecrets() (*store.Private, error) {
	return store.OpenPrivate(store.PrivateConfig{
		Dir: s.cfg.SecretsDir, Needs: s.neededSecrets, MaxNeeded: fleet.MaxSecrets, Logger: s.cfg.Logger,
		Voters: func() []string { return store.OtherVoters(s.node) }, Ask: s.askFile,
	})
}

// StoreSecretFile keeps a value that the leader is about to commit.
func (s *Service) StoreSecretFile(_ context.Context, _ api.Sender, file api.SecretFile) (api.None, error) {
	secret, err := signed.ReadSecret(file.Signed)
	if err != nil {
		return api.None{}, api.Refuse(err.Error(), "")
	}
	// Refuse another fleet's secret. Say the voter birch has left with "leave --force". Its old fleet still lists birch
	// as a voter, so both the old and the new fleet could send values to birch.
	if secret.Fleet != s.node.View().FleetID() {
		return api.None{}, api.Refuse("the secret is signed for another fleet", "")
	}

	if err := s.secrets.Put([]byte(file.Signed)); err != nil {
		return api.None{}, api.Refuse(err.Error(), "")
	}
	return api.None{}, nil
}

// GetSecretFile returns a secret's signed value to another voter. It refuses this machine's own administrator,
// because no pacectl command may read a value. The request must name the file's digest, which only voters are told.
// So a machine cannot fetch a value that was set after it stopped being a voter.
func (s *Service) GetSecretFile(_ context.Context, from api.Sender, r api.SecretDigest) (api.SecretFile, error) {
	if from.Local {
		return api.SecretFile{}, api.Refuse("only another voter may read a secret", "")
	}
	document, err := s.secrets.Read(r.Digest)
	if err != nil {
		return api.SecretFile{}, api.Refuse("this voter does not have that secret", "")
	}
	return api.SecretFile{Signed: string(document)}, nil
}

func (s *Service) askFile(ctx context.Context, voter, digest string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	file, err := api.GetSecretFile.Call(ctx, s.caller(voter), api.SecretDigest{Digest: digest})
	return []byte(file.Signed), err
}

// replicateSecret returns when a majority of the voters has the value, so that any later leader can reach a copy.
func (s *Service) replicateSecret(ctx context.Context, file api.SecretFile) error {
	const tries = 3 // A new voter may fail the first call, because it may not know of its promotion yet.
	return async.Majority(ctx, s.node.View().Voters(), tries, func(ctx context.Context, voter fleet.Member) error {
		if voter.ID == s.node.ID() {
			return nil
		}
		ctx, cancel := context.WithTimeout(ctx, copyTimeout)
		defer cancel()
		if _, err := api.StoreSecretFile.Call(ctx, s.caller(voter.ID), file); err != nil {
			return fmt.Errorf("%s: %w", s.name(voter.ID), err)
		}
		return nil
	})
}

// signedFile returns a secret's file. If this voter lacks it, it tries each connected voter once.
// If it fetches the file and cannot store it, it returns both the file and an error.
func (s *Service) signedFile(ctx context.Context, secret fleet.Secret) (string, error) {
	document, err := s.secrets.Load(ctx, secret.Digest)
	if document == nil {
		return "", fmt.Errorf("no online voter has the value of the secret %s; "+
			"start the voters, or run: pacectl secret set %[1]s", secret.Name)
	}
	return string(document), err
}

// RepairSecrets reads each value, and fetches those that are missing or damaged. The leader calls it before it demotes
// a voter, which may have the only good copy. It returns the first failure.
func (s *Service) RepairSecrets(ctx context.Context) (failure error) {
	for _, secret := range s.node.View().Secrets() {
		if !secret.Removed() {
			_, err := s.signedFile(ctx, secret)
			failure = cmp.Or(failure, err)
		}
	}
	return failure
}

// DeleteSecrets deletes every value that this machine holds: as a voter, and for its own scripts.
func (s *Service) DeleteSecrets(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	return errors.Join(s.secrets.Clear(), s.cfg.Agent.DeleteSecrets(ctx))
}

// neededSecrets tells the store which files to hold: the values of all secrets on a voter, and none on a learner.
// The store deletes any other file that arrived before Needs.Cutoff. If the result is nil, the store changes nothing.
func (s *Service) neededSecrets() *store.Needs {
	if len(s.node.View().Secrets()) == 0 && s.secrets.Empty() {
		return nil
	}

	// FormerVoter is set if this machine was a voter until the fleet was recovered on another machine.
	// It is a learner now, but keeps its values, so that an operator can undo that recovery.
	// Read FormerVoter before and after the state, because the machine may change its role in between.
	before := s.node.Describe()
	view := s.node.View()
	status := s.node.Describe()
	if before.FormerVoter || status.FormerVoter {
		return nil
	}

	// A learner deletes all values. But the role in the fleet's state is not enough to tell: a voter that is starting
	// may replay log entries from when it was a learner. So the node must also be running as a learner.
	self, _ := view.Member(s.node.ID())
	if self.Role == fleet.RoleLearner && status.Mode == formation.Learner {
		return &store.Needs{Cutoff: time.Now()}
	}

	needs := &store.Needs{}
	for _, secret := range view.Secrets() {
		if !secret.Removed() {
			needs.Digests = append(needs.Digests, secret.Digest)
		}
	}

	// Delete files only while this voter is up to date. Otherwise it cannot know which values were committed.
	// Keep files that are younger than CommitGrace, because the leader copies a value before it commits the secret.
	isUpToDate := s.node.LeaderID() != "" && status.Behind == 0
	if isUpToDate {
		needs.Cutoff = time.Now().Add(-store.CommitGrace)
	}
	return needs
}
