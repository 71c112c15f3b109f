package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/signed"
	"pace-node/internal/wire"
)

// This file carries the signer list. It is in the state that all members share, and each machine hands it to package
// bundle, which alone decides whether to accept it.

const (
	// SurveyTimeout bounds SurveySigners. Machines that have not answered by then count as behind.
	SurveyTimeout = 2 * time.Minute
	// signersTimeout is how long one machine may take to accept a list. The root unit has to start first.
	signersTimeout = 20 * time.Second
	// signersRetry is the wait before a machine tries a list again.
	signersRetry = time.Minute

	// maxBehind keeps a survey within one answer.
	maxBehind = 100
)

// signerState is this machine's last finished try to follow the signer list.
type signerState struct {
	sync.Mutex
	tried   string // the list's latest version at that time
	problem error  // nil if this machine accepted it
}

// whenToTry says what followSigners does with a version that it has already tried.
type whenToTry int

const (
	tryIfNew whenToTry = iota // return the last result, because a try may start the root unit
	tryAgain                  // try anyway, because an administrator may have fixed this machine's keys
)

func versionsOf(v *fleet.View) []string {
	if v == nil {
		return nil
	}
	return v.Signers()
}

func latestOf(v *fleet.View) string {
	if versions := versionsOf(v); len(versions) > 0 {
		return versions[len(versions)-1]
	}
	return ""
}

// latestSigners returns the fleet's word on the signers, or the zero value. Use it only to refuse.
func latestSigners(v *fleet.View) signed.SignerList {
	list, _ := signed.ParseSignerList(latestOf(v))
	return list
}

// Removed reports whether the fleet has removed the key with this fingerprint.
func (s *Service) Removed(signer string) bool { return latestSigners(s.node.View()).Removes(signer) }

func refuseRemoved(signer string) error {
	return api.Refuse("the fleet has removed the signer "+signer, "Sign with another --key.")
}

// CheckSigner returns an error unless an online machine accepts the key with this fingerprint. Only the leader can ask.
func (s *Service) CheckSigner(ctx context.Context, signer string) error {
	if s.Removed(signer) {
		return refuseRemoved(signer)
	}
	if s.anyMachineTrusts(ctx, signer) {
		return nil
	}
	return api.Refuse("no online machine accepts what is signed with "+signer,
		"Sign with another --key, or ask a signer to run: pacectl trust --fleet FILE.pub. "+
			"For the first key, run on each machine: sudo pacectl trust FILE.pub")
}

// keepSigners follows the signer list until ctx ends. It tries a new version at once, and a failed one again after
// signersRetry. Changes of the state do not postpone that retry.
func (s *Service) keepSigners(ctx context.Context) {
	var retry <-chan time.Time // nil unless a retry is planned
	when := tryIfNew

	for ctx.Err() == nil {
		if err := s.followSigners(ctx, s.node.View(), when); err == nil {
			retry = nil
		} else if retry == nil {
			retry = time.After(signersRetry)
		}

		select {
		case <-s.wakeSigners:
			when = tryIfNew
		case <-retry:
			retry = nil
			when = tryAgain
		case <-ctx.Done():
		}
	}
}

// followSigners has this machine accept v's signer list. It returns why the machine lacks that list, or nil.
func (s *Service) followSigners(ctx context.Context, v *fleet.View, when whenToTry) error {
	latest := latestOf(v)
	if latest == "" {
		return nil
	}

	own := &s.signers
	own.Lock()
	defer own.Unlock()
	isNew := latest != own.tried
	if !isNew && when == tryIfNew {
		return own.problem
	}

	ctx, cancel := context.WithTimeout(ctx, signersTimeout)
	defer cancel()
	err := s.runner.FollowSigners(ctx, executor.Identity{Fleet: v.FleetID(), Machine: s.node.ID()}, v.Signers())
	if ctx.Err() != nil && err != nil { // That is no answer, so the next order must try again.
		return err
	}
	if err != nil && isNew && !errors.Is(err, executor.ErrNoKeys) {
		s.cfg.Logger.Warn("This machine does not follow the fleet's signers: "+err.Error(), "event", "signers-refused")
	}
	own.tried = latest
	own.problem = err
	return err
}

// awaitSigners lets this machine catch up with the leader's signer list, which has that many versions.
// A machine that cannot accept the list goes on with the keys that it has.
func (s *Service) awaitSigners(ctx context.Context, versions int) error {
	if versions == 0 {
		return nil
	}

	v, err := s.awaitView(ctx, func(v *fleet.View) bool { return len(versionsOf(v)) >= versions })
	if err != nil {
		return err
	}
	_ = s.followSigners(ctx, v, tryIfNew) // keepSigners tries again.
	return ctx.Err()                      // An interrupted try is no refusal, so the order must not go on.
}

// answerSigners returns why this machine lacks the version of the signer list with this ID.
func (s *Service) answerSigners(ctx context.Context, id string) error {
	v, err := s.awaitView(ctx, func(v *fleet.View) bool { return latestSigners(v).ID == id })
	if err != nil {
		return err
	}
	return s.followSigners(ctx, v, tryAgain)
}

func (s *Service) awaitView(ctx context.Context, hasList func(*fleet.View) bool) (*fleet.View, error) {
	ctx, cancel := context.WithTimeout(ctx, signersTimeout)
	defer cancel()

	for {
		if v := s.node.View(); hasList(v) {
			return v, nil
		}
		if !limit.Sleep(ctx, 50*time.Millisecond) {
			return nil, errors.New("it has not received the signer list yet")
		}
	}
}

// GetSigners returns the signer list as it is stored.
func (s *Service) GetSigners(context.Context, api.Sender, api.None) (api.SignerVersions, error) {
	return api.SignerVersions{Versions: append([]string{}, s.node.View().Signers()...)}, nil
}

// AddSigners stores a version of the signer list. Its checks catch mistakes. Security does not depend on them.
func (s *Service) AddSigners(ctx context.Context, from api.Sender, request api.SignersRequest) (api.None, error) {
	const hint = "Nothing was changed. To see the signers, run: pacectl trust --fleet"
	list, err := signed.ParseSignerList(request.Signed)
	if err != nil {
		return api.None{}, api.Refuse("the signer list is invalid: "+err.Error(), hint)
	}

	v := s.node.View()
	after := min(max(list.Number-1, 0), len(v.Signers()))
	chain, err := signed.ParseChain(v.FleetID(), append(slices.Clone(v.Signers()[:after]), request.Signed))
	if err != nil {
		return api.None{}, api.Refuse(err.Error(), hint)
	}
	if after == 0 && !request.Restore && !s.anyMachineTrusts(ctx, list.Signer) {
		return api.None{}, api.Refuse("no online machine trusts "+list.Signer,
			"Sign with another --key, or run on each machine: sudo pacectl trust FILE.pub")
	}

	changes := signerChanges(chain[:after].Latest(), list)
	detail := fmt.Sprintf("version %d, signed by %s: %s", list.Number, list.Signer, strings.Join(changes, ", "))
	add := fleet.AddSigners(request.Signed, after, request.Restore, detail, from.Key.String(), time.Now().Unix())
	return api.None{}, s.node.Propose(ctx, add)
}

// SurveySigners has every online machine try the signer list now, and collects the results.
func (s *Service) SurveySigners(ctx context.Context, _ api.Sender, _ api.None) (api.SignersSurvey, error) {
	ctx, cancel := context.WithTimeout(ctx, SurveyTimeout)
	defer cancel()

	v := s.node.View()
	latest := latestSigners(v)
	survey := api.SignersSurvey{Machines: v.Len(), Offline: []string{}, Behind: []api.MachineBehind{}}
	if r := v.Rollout(); r != nil {
		survey.PushAgain = latest.Removes(r.Newest.Signer) || latest.Removes(r.LastGood.Signer)
	}
	for _, secret := range v.Secrets() {
		if !secret.Removed() && latest.Removes(secret.Signer) {
			survey.SetAgain = append(survey.SetAgain, secret.Name)
		}
	}

	var mu sync.Mutex
	var asking sync.WaitGroup
	slots := make(chan struct{}, parallelProbes)
	for m := range v.Members() {
		if !s.connected(m.ID) {
			survey.Offline = append(survey.Offline, s.name(m.ID))
			continue
		}

		slots <- struct{}{}
		asking.Go(func() {
			why := s.askSigners(ctx, m.ID, latest.ID)
			<-slots

			mu.Lock()
			defer mu.Unlock()
			if why == "" {
				survey.Following++
			} else if len(survey.Behind) < maxBehind {
				survey.Behind = append(survey.Behind, api.MachineBehind{Name: s.name(m.ID), Why: why})
			}
		})
	}
	asking.Wait()

	slices.Sort(survey.Offline)
	slices.SortFunc(survey.Behind, func(a, b api.MachineBehind) int { return cmp.Compare(a.Name, b.Name) })
	return survey, nil
}

// askSigners returns why a machine lacks the version with this ID, or "".
func (s *Service) askSigners(ctx context.Context, id, version string) (why string) {
	ctx, cancel := context.WithTimeout(ctx, 2*signersTimeout)
	defer cancel()

	// A machine that has just joined, or missed an election, needs a moment to learn who leads.
	const retries = 5
	var err error
	for failures := 0; ; failures++ {
		_, err = s.order(ctx, id, order{Kind: orderSigners, List: version})
		tooEarly := api.HasCode(err, wire.CodeNotMember) || api.HasCode(err, wire.CodeRosterNotApplied)
		if !tooEarly || failures == retries || !limit.Sleep(ctx, backoff(failures)) {
			break
		}
	}
	s.editContact(id, func(c *contact) { c.stale = true }) // It may now accept the bundle, or refuse it.

	if err == nil {
		return ""
	}
	return clipReason(reasonOf(err))
}

// signerChanges says whom a version removes and adds. Removals come first, because the log cuts a long entry.
func signerChanges(previous, next signed.SignerList) (changes []string) {
	names := map[string]string{}
	for _, key := range previous.Keys {
		names[key.Fingerprint()] = key.Comment
	}

	for _, fingerprint := range slices.Sorted(maps.Keys(next.Removed)) {
		if !previous.Removes(fingerprint) {
			changes = append(changes, "removed "+cmp.Or(names[fingerprint], fingerprint))
		}
	}
	for _, key := range next.Keys {
		if !previous.Has(key.Fingerprint()) {
			changes = append(changes, "added "+cmp.Or(key.Comment, key.Fingerprint()))
		}
	}
	return changes
}
