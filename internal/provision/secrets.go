package provision

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/signed"
	"pace-node/internal/store"
	"pace-node/internal/wire"
)

// Secrets are delivered by the provisioning queue, with or without a helper program. The fleet's state says which
// machine gets which secret.

// SetSecret stores a value on the voters, commits it, and queues its machines.
func (s *Service) SetSecret(ctx context.Context, from api.Sender, r api.SecretRequest) (api.Done, error) {
	secret, err := s.inspect(r)
	if err != nil {
		return api.Done{}, err
	}

	command := fleet.SetSecret(secret, from.Key.String(), time.Now().Unix())
	command.Now = r.Now
	if trial := s.node.View().Try(command); trial.Err != "" {
		return api.Done{}, api.Refuse(trial.Err, trial.Hint)
	}
	if err := s.cfg.Signers.Check(ctx, secret.Signer); err != nil {
		return api.Done{}, err
	}
	if err := s.checkReplaces(ctx, secret); err != nil {
		return api.Done{}, err
	}

	if err := s.storeOnLeader(ctx, r.Signed); err != nil {
		return api.Done{}, err
	}
	if err := s.replicate(ctx, api.SecretFile{Signed: r.Signed}); err != nil {
		return api.Done{}, api.Refuse("cannot copy the secret to a majority of the voters: "+err.Error(),
			"Nothing was changed. To see the voters, run: pacectl status")
	}
	return s.changeSecrets(ctx, command, "The secret "+secret.Name+" is set.")
}

// checkReplaces refuses a value that machines would ignore, because a trusted key gave the old value a later date.
// Machines remember that date even after the secret was removed.
func (s *Service) checkReplaces(ctx context.Context, secret fleet.Secret) error {
	old, _ := s.node.View().Secret(secret.Name)
	if old.Serial < secret.Serial || s.cfg.Signers.Check(ctx, old.Signer) != nil {
		return nil
	}

	reason := fmt.Sprintf("an earlier value is dated %s, in the future, so machines refuse a new one until then",
		fleet.FormatTime(time.Unix(old.Serial, 0)))
	return api.Refuse(reason, "Nothing was changed. Set it again after that time, or give the secret another name.")
}

// inspect validates a request to set a secret, to catch an operator's mistakes early. Security does not depend on it,
// because each machine verifies the signature itself.
func (s *Service) inspect(r api.SecretRequest) (fleet.Secret, error) {
	document, err := signed.ReadSecret(r.Signed)
	switch {
	case err != nil:
		return fleet.Secret{}, api.Refuse(err.Error(), "")
	case document.Fleet != s.node.View().FleetID():
		return fleet.Secret{}, api.Refuse("the secret is signed for another fleet", "Set it again in this fleet.")
	case fleet.InFuture(document.Serial, time.Now().Unix()):
		return fleet.Secret{}, api.RefuseFuture("secret", document.Serial)
	}

	return fleet.Secret{
		Name: document.Name, To: document.To, Recipients: r.Recipients, Serial: document.Serial,
		Signer: document.Signer, Digest: store.Identify([]byte(r.Signed)).Digest,
	}, nil
}

// RemoveSecret has the voters and the machines delete a secret.
func (s *Service) RemoveSecret(ctx context.Context, from api.Sender, r api.SecretRef) (api.Done, error) {
	command := fleet.RemoveSecret(r.Name, from.Key.String(), time.Now().Unix())
	if trial := s.node.View().Try(command); trial.Err != "" {
		return api.Done{}, api.Refuse(trial.Err, trial.Hint)
	}
	return s.changeSecrets(ctx, command,
		"The secret "+r.Name+" is removed. Its machines delete their copies, and run apply again.")
}

// changeSecrets commits a command, and queues the machines that it has made outdated.
func (s *Service) changeSecrets(ctx context.Context, command fleet.Command, text string) (api.Done, error) {
	if err := s.node.Propose(ctx, command); err != nil {
		return api.Done{}, err
	}

	if l := s.leader.Load(); l != nil { // Without a queue, do nothing: a new leader queries all members anyway.
		for m := range s.node.View().Members() {
			l.queueChanged(m.ID)
			if m.AwaitsSecrets() {
				s.cfg.Rollout.ForgetProblem(m.ID)
			}
		}
	}
	return s.done(text), nil
}

// ListSecrets describes the secrets, without their values.
func (s *Service) ListSecrets(context.Context, api.Sender, api.None) (api.SecretList, error) {
	view := s.node.View()
	out := api.SecretList{V: api.DocumentVersion, Secrets: []api.SecretStatus{}}

	for _, secret := range view.Secrets() {
		out.Serial = max(out.Serial, secret.Serial)
		if secret.Removed() {
			continue
		}

		status := api.SecretStatus{
			Name: secret.Name, To: secret.To, Serial: secret.Serial, Signer: secret.Signer,
			Missing: !s.store.Has(fileOf(secret)), Recipients: secret.Recipients,
		}
		for m := range view.Members() {
			if !secret.Selects(m.ID, m.Labels) {
				continue
			}
			status.Machines++
			if !m.AwaitsSecrets() || m.Provision.Inputs.Secrets >= max(secret.Revision, m.Relabeled) {
				status.Delivered++
			}
		}
		out.Secrets = append(out.Secrets, status)
	}
	return out, nil
}

// deliverSecrets sends a machine its secrets, and the names of those that it must delete. It names only secrets that
// the fleet's state lists. So a machine keeps a secret that the fleet lost in a recovery.
func (r *run) deliverSecrets() error {
	held := r.status.Secrets
	if r.member.Inputs().Secrets == r.reached.Secrets && !r.view.SecretsDiffer(&r.member, held) {
		return nil
	}

	var body wire.SecretsBody
	var missing error
	for _, secret := range r.view.Secrets() {
		if !secret.Selects(r.member.ID, r.member.Labels) {
			body.Delete = append(body.Delete, secret.Name)
		} else if r.cfg.Signers.Removed(secret.Signer) { // A machine that has just returned may still trust that key.
			missing = cmp.Or(missing, fmt.Errorf("the fleet has removed the signer of the secret %s; "+
				"choose a new value, and run: pacectl secret set %[1]s", secret.Name))
		} else if document, err := r.signedFile(r.ctx, secret); document != "" {
			body.Store = append(body.Store, document)
		} else if held[secret.Name] < secret.Serial {
			missing = cmp.Or(missing, err)
		}
	}

	if _, err := step(r, api.OrderSecrets, body); err != nil || missing != nil {
		return cmp.Or(err, missing)
	}
	r.reached.Secrets = r.member.Inputs().Secrets
	return nil
}
