package rollout

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/signed"
	"pace-node/internal/store"
)

const (
	// PushTimeout bounds one request of an upload. The last one waits for the voters to copy the file.
	PushTimeout = 10 * time.Minute
	// abandonedAfter is how long an unfinished upload blocks other pushes.
	abandonedAfter = 10 * time.Second
	// abandonedForLimited replaces that if a limited key wants to push. It must not cut off an upload on a slow link.
	abandonedForLimited = 2 * time.Minute
	// limitedTurn is how long one limited key may keep another waiting. It is less than the retries of an upload take.
	limitedTurn = 25 * time.Second
)

var (
	errOtherPush = api.Refuse("another push is in progress",
		"If you have just interrupted it, push again in "+abandonedAfter.String()+". Otherwise run: pacectl rollout")
	errOtherTurn    = api.Busy("another push is in progress", "Push again in a minute.")
	errStillCopying = api.Busy("the bundle has arrived, and the voters are still copying it",
		"To see whether its rollout starts, run: pacectl rollout")
)

// upload is the one push that the leader receives at a time.
// A limited key must not block others with it. So it yields to other keys at once, and takes turns with limited ones.
type upload struct {
	sync.Mutex
	file       *store.Transfer    // nil between uploads
	lastPart   time.Time          // when file last grew
	stopCommit context.CancelFunc // nil unless file is complete, and is being copied to the voters

	limitedKey string    // the fingerprint of the latest upload's key, if that is limited
	since      time.Time // when limitedKey last changed
}

// admit returns why a request may not use the upload now, or nil. limitedKey is that of a request with an index.
func (u *upload) admit(request api.PushRequest, limitedKey string) error {
	idle := time.Since(u.lastPart)
	committing := u.stopCommit != nil
	sameFile := u.file != nil && u.file.File == fileOf(request.Bundle)

	switch {
	case sameFile && committing: // The workstation has lost its connection, and asks again.
		return errStillCopying
	case u.file == nil || (sameFile && (len(request.Index) == 0 || limitedKey == u.limitedKey)):
		return nil
	case len(request.Index) == 0:
		return errOtherPush
	case u.limitedKey != "" && limitedKey != u.limitedKey:
		if limitedKey != "" && time.Since(u.since) < limitedTurn {
			return errOtherTurn
		}
		return nil
	case committing || idle < abandonedAfter || (limitedKey != u.limitedKey && idle < abandonedForLimited):
		return errOtherPush
	}
	return nil
}

// Push receives the index or a part of a bundle. Once the file is complete, it starts the rollout.
func (s *Service) Push(ctx context.Context, from api.Sender, request api.PushRequest) (api.WantedPart, error) {
	if r := s.node.View().Rollout(); r != nil && r.Newest().Digest == request.Bundle.Digest {
		return api.WantedPart{}, nil // The workstation has missed the answer to its last request.
	}
	limitedKey, err := s.limitedKeyOf(request)
	if err == nil && from.Limited && limitedKey == "" && len(request.Index) > 0 {
		err = api.ErrNeedsLimitedKey
	}
	if err != nil {
		return api.WantedPart{}, err
	}

	commitCtx, stopCommit := context.WithCancel(ctx)
	defer stopCommit()
	file, wanted, err := s.receive(request, from, limitedKey, stopCommit)
	if err != nil || wanted.Size > 0 {
		return wanted, s.explainDisk(ctx, err)
	}
	err = s.commit(commitCtx, request, from)

	s.upload.Lock()
	defer s.upload.Unlock()
	if s.upload.file == file {
		s.upload.file = nil
		s.upload.stopCommit = nil
	} else if err != nil {
		err = errOtherPush
	}
	return api.WantedPart{}, err
}

// limitedKeyOf returns the key's fingerprint if a request starts the upload of a limited key, and otherwise "".
// It refuses what that key may not push. commit checks the file's own header again.
func (s *Service) limitedKeyOf(request api.PushRequest) (string, error) {
	header, err := signed.ReadHeader(bytes.NewReader(request.Header))
	if err != nil || len(s.cfg.Signers.LimitOf(header.Key)) == 0 {
		return "", nil
	}

	// Every learner can read the headers of earlier pushes, so they prove nothing.
	last := s.node.View().Rollout().NewestBinding(header.Key).Serial
	if header.Serial <= last && !fleet.InFuture(last, time.Now().Unix()) {
		return "", api.Refuse("the bundle is not newer than the fleet's",
			"Another push came first. To see it, run: pacectl history")
	}
	return header.Key, s.cfg.Signers.CheckSelector(header.Key, header.Only)
}

// receive stores the request's index or part, and returns the part that the leader needs next.
// Once the file is complete, another upload may call stopCommit to take its place.
func (s *Service) receive(
	request api.PushRequest, from api.Sender, limitedKey string, stopCommit context.CancelFunc,
) (*store.Transfer, api.WantedPart, error) {
	u := &s.upload
	u.Lock()
	defer u.Unlock()

	if from.Limited && len(request.Index) == 0 && u.limitedKey == "" { // A wrong part would end that upload.
		return nil, api.WantedPart{}, errOtherPush
	}
	if err := u.admit(request, limitedKey); err != nil {
		return nil, api.WantedPart{}, err
	}
	if u.stopCommit != nil {
		u.stopCommit()
		u.stopCommit = nil
	}
	if len(request.Index) > 0 && limitedKey != u.limitedKey {
		u.limitedKey = limitedKey
		u.since = time.Now()
	}

	file, err := s.continueUpload(u.file, request)
	if err != nil {
		u.file = nil
		return nil, api.WantedPart{}, err
	}
	s.cfg.Board.Clear(conditions.BundleStoreUnwritable)

	offset, size := file.Wanted()
	u.file = file
	u.lastPart = time.Now()
	if size == 0 {
		u.stopCommit = stopCommit
	}
	return file, api.WantedPart{Offset: offset, Size: size, Left: file.Left()}, nil
}

func (s *Service) continueUpload(file *store.Transfer, request api.PushRequest) (_ *store.Transfer, err error) {
	switch {
	case len(request.Index) > 0:
		file, err = s.store.BeginUpload(fileOf(request.Bundle), request.Index)
	case file == nil || file.File != fileOf(request.Bundle):
		err = store.ErrInterrupted
	default:
		err = file.Add(request.Offset, request.Part)
	}

	if err == nil && file.Left() == 0 {
		err = file.Complete()
	}
	return file, err
}

// explainDisk adds this machine's name to a disk error, because the operator may be on another machine.
// If another voter can take over, the push continues there.
func (s *Service) explainDisk(ctx context.Context, err error) error {
	failure, ok := errors.AsType[syscall.Errno](err)
	if !ok {
		return err
	}

	name := s.name(s.node.ID())
	cause := fmt.Sprintf("%s cannot write the bundle to its disk, in %s: %v", name, s.cfg.Dir, failure)
	return s.node.DiskFailed(ctx, cause, "Nothing was pushed. On "+name+": "+api.Command(api.ShowDisk, s.cfg.Dir))
}

// commit validates the complete file, copies it to the voters, and starts its rollout.
func (s *Service) commit(ctx context.Context, request api.PushRequest, from api.Sender) error {
	release, err := s.inspect(ctx, request.Bundle)
	if err != nil {
		return err
	}
	release.Policy = request.Policy
	release.Limited = len(s.cfg.Signers.LimitOf(release.Signer)) > 0
	if from.Limited && !release.Limited {
		return api.ErrNeedsLimitedKey
	}
	if err := s.cfg.Signers.CheckSelector(release.Signer, release.Only); err != nil {
		return err
	}

	push := fleet.Push(release, from.Key.String(), time.Now().Unix())
	if trial := s.node.View().Try(push); trial.Err != "" {
		return api.Refuse(trial.Err, trial.Hint)
	}
	if err := s.cfg.Signers.CheckAccepted(ctx, release.Signer); err != nil {
		return err
	}

	if err := s.replicate(ctx, release.Bundle); err != nil {
		return api.Refuse("cannot copy the bundle to a majority of the voters: "+err.Error(), "pacectl status")
	}

	if err := s.node.Propose(ctx, push); err != nil {
		return err
	}
	for m := range s.node.View().Members() {
		s.ForgetProblem(m.ID)
	}
	return nil
}

// inspect catches an operator's mistakes early. Security does not depend on it: each machine verifies for itself.
func (s *Service) inspect(ctx context.Context, b fleet.Bundle) (release fleet.Release, err error) {
	file, err := s.store.Open(ctx, fileOf(b))
	if err != nil {
		return release, err
	}
	defer file.Close()

	content := bufio.NewReader(file)
	header, err := signed.ReadHeader(content)
	switch {
	case err != nil:
		return release, err
	case header.Fleet != s.node.View().FleetID():
		return release, api.Refuse("the bundle is signed for another fleet", "Push its folder to this fleet.")
	case fleet.InFuture(header.Serial, time.Now().Unix()) && !s.followsEarlierPush(header.Serial):
		return release, api.RefuseFuture("bundle", header.Serial)
	}
	if err := header.CopyArchive(io.Discard, content); err != nil {
		return release, err
	}

	b.Serial = header.Serial
	scripts, err := signed.FindScripts(io.NewSectionReader(file, int64(len(header.Raw)), header.Size))
	return fleet.Release{
		Bundle: b, Origin: header.Origin.Shortened(), Signer: header.Key, Unix: scripts.Unix, Windows: scripts.Windows,
		Only: header.Only, Archive: header.SHA256, Timeout: cmp.Or(header.Timeout, signed.DefaultTimeout),
	}, err
}

// followsEarlierPush reports whether serial is that of an earlier push plus 1. A serial is normally the signing time.
// If an earlier one is in the future, this is the only way to replace that bundle.
func (s *Service) followsEarlierPush(serial int64) bool {
	earlier := s.node.View().Rollout().PushOf(serial-1, "")
	return earlier != nil && !earlier.Limited
}

// replicate returns when a majority of the voters has b, so that any later leader can reach a copy.
func (s *Service) replicate(ctx context.Context, b fleet.Bundle) error {
	ctx, cancel := context.WithTimeout(ctx, PushTimeout)
	defer cancel()

	const tries = 4 // A voter may not know a new leader yet.
	return limit.Majority(ctx, s.node.View().Voters(), tries, func(ctx context.Context, voter fleet.Member) error {
		if _, err := api.OrderCopy.Send(ctx, s.node, voter.ID, b); err != nil {
			return fmt.Errorf("%s: %s", s.name(voter.ID), api.ReasonOf(err))
		}
		return nil
	})
}
