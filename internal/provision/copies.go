package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/join/formation"
	"pace-node/internal/limit"
	"pace-node/internal/rollout/bundle"
)

// This file is how every voter, and no other machine, comes to hold the values of all secrets.

const copyTimeout = 5 * time.Second

var copyBackoff = limit.Backoff{First: 250 * time.Millisecond, Max: 30 * time.Second}

// StoreSecretFile keeps a value that the leader is about to commit.
func (s *Service) StoreSecretFile(_ context.Context, _ api.Sender, file api.SecretFile) (api.None, error) {
	secret, err := bundle.ReadSecret(file.Signed)
	if err != nil {
		return api.None{}, api.Refuse(err.Error(), "")
	}
	// A voter that has left by force still counts in its old fleet, so each fleet could send values to the other.
	if secret.Fleet != s.node.View().FleetID() {
		return api.None{}, api.Refuse("the secret is signed for another fleet", "")
	}

	if err := s.vault.write(file.Signed); err != nil {
		return api.None{}, api.Refuse(err.Error(), "")
	}
	s.wakeCopier.Send()
	return api.None{}, nil
}

// GetSecretFile gives a value to another voter. No command reads a value, so the admin socket gets none.
// Only voters know the digest, so a voter that has left cannot fetch a value for a stranger's fleet.
func (s *Service) GetSecretFile(_ context.Context, from api.Sender, r api.SecretDigest) (api.SecretFile, error) {
	if from.Local {
		return api.SecretFile{}, api.Refuse("only another voter may read a secret", "")
	}
	signed, ok := s.vault.read(r.Digest)
	if !ok {
		return api.SecretFile{}, api.Refuse("this voter does not have that secret", "")
	}
	return api.SecretFile{Signed: signed}, nil
}

// caller sends operations to another machine.
func (s *Service) caller(id string) api.Caller {
	return func(ctx context.Context, r api.Request) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, copyTimeout)
		defer cancel()
		return s.node.Call(ctx, id, r.Verb, r.Payload)
	}
}

// storeOnLeader keeps a value that inspect has accepted. If the disk fails, another voter may take over.
func (s *Service) storeOnLeader(ctx context.Context, signed string) error {
	err := s.vault.write(signed)
	if failure, ofDisk := errors.AsType[syscall.Errno](err); ofDisk {
		name := s.name(s.node.ID())
		cause := fmt.Sprintf("%s cannot write the secret to its disk, in %s: %v", name, s.vault.dir, failure)
		hint := "Nothing was changed. On " + name + ": " + api.Command(api.ShowDisk, s.vault.dir)
		return s.node.DiskFailed(ctx, cause, hint)
	}
	if err != nil {
		return api.Refuse(err.Error(), "")
	}
	s.wakeCopier.Send()
	return nil
}

// replicate returns when a majority of the voters has the leader's value, so that any later leader can reach a copy.
func (s *Service) replicate(ctx context.Context, file api.SecretFile) error {
	const tries = 3 // A new voter may not know of its promotion yet.
	return limit.Majority(ctx, s.node.View().Voters(), tries, func(ctx context.Context, voter fleet.Member) error {
		if voter.ID == s.node.ID() {
			return nil
		}
		if _, err := api.StoreSecretFile.Call(ctx, s.caller(voter.ID), file); err != nil {
			return fmt.Errorf("%s: %w", s.name(voter.ID), err)
		}
		return nil
	})
}

// signedFile returns a secret's file. If this voter lacks it, it tries each connected voter once.
func (s *Service) signedFile(ctx context.Context, secret fleet.Secret) (string, error) {
	if signed, ok := s.vault.read(secret.Digest); ok {
		return signed, nil
	}

	for _, voter := range s.node.View().Voters() {
		if voter.ID == s.node.ID() || !s.node.Connected(voter.ID) {
			continue
		}
		file, err := api.GetSecretFile.Call(ctx, s.caller(voter.ID), api.SecretDigest{Digest: secret.Digest})
		if err == nil && digestOf(file.Signed) == secret.Digest {
			defer s.wakeCopier.Send() // This machine may have been demoted meanwhile.
			return file.Signed, s.vault.write(file.Signed)
		}
	}
	return "", fmt.Errorf("no online voter has the value of the secret %s; "+
		"start the voters, or run: pacectl secret set %[1]s", secret.Name)
}

// CollectSecrets reads each value, and fetches those that are missing or damaged. The leader calls it before it demotes
// a voter, which may have the only good copy.
func (s *Service) CollectSecrets(ctx context.Context) error {
	s.findDamage()
	return s.fetchMissing(ctx)
}

// findDamage makes the vault forget the files that are damaged or gone.
func (s *Service) findDamage() {
	for _, secret := range s.node.View().Secrets() {
		s.vault.read(secret.Digest)
	}
}

// fetchMissing fetches the values that this voter lacks. It returns the first failure.
func (s *Service) fetchMissing(ctx context.Context) (failure error) {
	for _, secret := range s.node.View().Secrets() {
		if !secret.Removed() && !s.vault.has(secret.Digest) {
			_, err := s.signedFile(ctx, secret)
			failure = cmp.Or(failure, err)
		}
	}
	return failure
}

// KeepSecrets makes this machine's files follow the state and its role, until ctx ends.
func (s *Service) KeepSecrets(ctx context.Context) {
	s.findDamage()

	for failures := 0; ; {
		var again <-chan time.Time
		spared, err := s.syncVault(ctx)
		if spared {
			again = time.After(commitGrace)
		}

		if err == nil {
			failures = 0
		} else {
			failures++
			s.cfg.Logger.Debug("Cannot update this voter's secrets", "error", err.Error())
			limit.Sleep(ctx, copyBackoff.Delay(failures, 0))
			s.wakeCopier.Send()
		}
		if !s.wakeCopier.Wait(ctx, again) {
			return
		}
	}
}

// syncVault deletes and fetches files. spared means that some file still waits for its commit.
func (s *Service) syncVault(ctx context.Context) (spared bool, err error) {
	view := s.node.View()
	if len(view.Secrets()) == 0 && s.vault.empty() {
		return false, nil
	}

	// A voter that starts may still replay the time when it was a learner. So its mode must agree.
	status := s.node.Describe()
	self, _ := view.Member(s.node.ID())
	if self.Role == fleet.RoleLearner && status.Mode == formation.Learner.String() {
		return s.vault.prune(nil, time.Now())
	}

	needed := map[string]bool{}
	for _, secret := range view.Secrets() {
		needed[secret.Digest] = true
	}
	var cutoff time.Time // A voter that is out of touch cannot know what was committed.
	if s.node.LeaderID() != "" && status.Behind == 0 {
		cutoff = time.Now().Add(-commitGrace)
	}

	spared, err = s.vault.prune(needed, cutoff)
	return spared, errors.Join(err, s.fetchMissing(ctx))
}
