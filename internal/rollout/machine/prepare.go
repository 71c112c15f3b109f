package machine

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/rollout/bundles"
	"pace-node/internal/store"
	"pace-node/internal/system/durable"

	"pace-node/internal/api"
)

// This file answers what the leader asks before it grants an attempt.

// Probe tells the leader this machine's state. It remembers the answer for HasNews.
func (s *Service) Probe(ctx context.Context, request api.ProbeRequest) (api.ProbeAnswer, error) {
	if err := s.awaitLoaded(ctx); err != nil {
		return api.ProbeAnswer{}, err
	}
	// A voter answers only once its copy of the fleet's state has caught up. For a learner, Revision is 0.
	if !s.catchUp(ctx, request.Revision) {
		return api.ProbeAnswer{}, errors.New("it is behind the other voters")
	}
	unable := s.cfg.Signers.Refusal(request.Signer)
	stored := s.store.HasAll(request.Bundle)
	subnet := s.node.Subnet()
	inUse := s.inUse()

	s.mu.Lock()
	defer s.mu.Unlock()
	answer := api.ProbeAnswer{Progress: s.progress, Unable: unable, CanReboot: s.runner.CanReboot()}
	answer.Unsure = s.runnerErr != nil // The runner did not answer, so Progress may be outdated.
	answer.Stored = stored
	answer.InUse = inUse
	answer.Hold = s.LocalHold()
	answer.Subnet = subnet
	s.probed = &request
	s.told = answer
	s.recordReplaced = false
	return answer, nil
}

// inUse reports whether somebody's work would keep this machine from rebooting. The leader uses the answer only
// to prefer other machines as canaries, which is not worth a failed probe. So after a second, inUse assumes true.
// It returns false for a machine that never reboots by itself.
func (s *Service) inUse() bool {
	if s.cfg.Power == nil || !s.runner.CanReboot() {
		return false
	}

	blocker := make(chan string, 1)
	go func() { blocker <- s.cfg.Power.Blocker() }()
	select {
	case work := <-blocker:
		return work != ""
	case <-time.After(time.Second):
		return true
	}
}

// HasNews reports whether this machine would answer the leader's last probe differently now.
// The node then sends the leader an announcement, which makes the leader probe again. HasNews may read a file.
func (s *Service) HasNews() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.probed == nil {
		return false
	}

	told := &s.told
	becameAble := told.Unable != "" && s.cfg.Signers.Refusal(s.probed.Signer) == ""
	becameSure := told.Unsure && s.runnerErr == nil
	changedHealth := told.Unhealthy != s.progress.Unhealthy || told.Drift != s.progress.Drift
	changedHold := told.Hold != s.LocalHold()
	runnerStateReplaced := s.recordReplaced // The runner's state file was deleted or replaced since the probe.
	return becameAble || becameSure || changedHealth || changedHold || runnerStateReplaced
}

// Able reports whether this machine accepts bundles. It reads a file.
func (s *Service) Able() bool { return s.cfg.Signers.RefusalOfAll() == "" }

// CopyBundle downloads a bundle's file, so that this voter can serve it.
func (s *Service) CopyBundle(ctx context.Context, request api.CopyRequest) (api.None, error) {
	if err := s.store.FetchOf(ctx, s.ownerOf(request), bundles.FileOf(request.Bundle)); err != nil {
		return api.None{}, fmt.Errorf("cannot download the bundle: %w", err)
	}
	return api.None{}, nil
}

// ownerOf returns the owner of a new bundle in the store. Each owner has its own download, so that one key's bundle
// does not delay another's. A limited key, which may sign only for some machines, is an owner by itself.
// All other keys share the owner "".
func (s *Service) ownerOf(request api.CopyRequest) string {
	if isLimitedKey := len(s.cfg.Signers.LimitOf(request.LimitedSigner)) > 0; !isLimitedKey {
		return "" // A hacked leader must not fill the disk with the files of made-up owners.
	}
	return request.LimitedSigner
}

// CopyPieces starts to download a bundle's large files, so that this voter can serve them.
func (s *Service) CopyPieces(ctx context.Context, request api.CopyRequest) (api.DownloadProgress, error) {
	left, err := s.store.ExpectPieces(ctx, request.Bundle, s.ownerOf(request))
	switch {
	case err == nil:
		return api.DownloadProgress{Left: left}, nil
	case bundles.LacksRoom(err):
		return api.DownloadProgress{}, api.Refuse(api.ReasonOf(err), "")
	}
	return api.DownloadProgress{}, api.Busy(api.ReasonOf(err), "")
}

// PiecesLeft says how much of a bundle's large files this machine lacks.
func (s *Service) PiecesLeft(_ context.Context, b fleet.Bundle) (api.DownloadProgress, error) {
	missing, err := s.store.Pieces.Missing(b.Digest)
	return api.DownloadProgress{Left: missing.Size()}, err
}

// DownloadLeft says how many bytes the latest Prepare must still download.
// While root copies the large files, it says how many bytes of that copy are left.
func (s *Service) DownloadLeft(context.Context, api.None) (api.DownloadProgress, error) {
	if left := s.preparing.Load(); left != nil {
		return api.DownloadProgress{Left: (*left)()}, nil
	}
	return api.DownloadProgress{}, nil
}

// reportLeft makes DownloadLeft answer with the result of left.
func (s *Service) reportLeft(left func() int64) { s.preparing.Store(&left) }

// Prepare downloads a bundle, and fails if an attempt could not start now.
//
// Root, which is package executor, must then stage the bundle's large files: it writes its own verified copy of each.
// That takes minutes on a slow disk. It must not count as a part of the download, because the site's other machines
// wait for the download. Nor must it count as a part of the attempt, which has a time limit.
// So it is a step of its own, for which the leader calls Prepare again.
func (s *Service) Prepare(ctx context.Context, request api.PrepareRequest) (api.PrepareAnswer, error) {
	wasStored := s.store.HasAll(request.Bundle)
	toCopy, err := s.download(ctx, request)
	switch {
	case errors.Is(err, store.ErrNeighbour): // The source, another learner, has failed. The leader picks a new source.
		return api.PrepareAnswer{NeighbourFailed: err.Error()}, nil
	case err != nil || toCopy == 0:
		return api.PrepareAnswer{}, err
	case !wasStored:
		return api.PrepareAnswer{MustCopy: true}, nil
	}
	return api.PrepareAnswer{}, s.stage(ctx, request)
}

// download makes sure that this machine has a bundle. It returns the bytes of large files that root must still copy.
// It also finds this machine's own problems before an attempt, so that they do not count as failures of the bundle.
func (s *Service) download(ctx context.Context, request api.PrepareRequest) (toCopy int64, _ error) {
	if why := s.cfg.Signers.RefusalOfAll(); why != "" {
		return 0, errors.New(why)
	}

	status, err := s.runner.Status(ctx)
	if err != nil {
		return 0, err
	}
	if status.Phase.Running() {
		return 0, executor.ErrBusy
	}

	s.reportLeft(func() int64 { return s.store.Left(request.Bundle) })
	err = s.store.Download(ctx, request)
	if err == nil && request.Bundle.LargeSize > 0 {
		toCopy, err = s.downloadLargeFiles(ctx, request)
	}
	if errors.Is(err, store.ErrNoCopy) {
		return 0, fmt.Errorf("%w. Start any offline voters, or run: pacectl push FOLDER", err)
	}
	if _, lacksRoom := errors.AsType[*durable.NoRoomError](err); lacksRoom {
		return 0, fmt.Errorf("%w. Free some space there, and it continues by itself", err)
	}
	if err != nil {
		return 0, err
	}

	if err := s.store.Pieces.KeepOnly(request.Bundle.Digest); err != nil { // The next download tries again.
		s.cfg.Logger.Debug("Cannot delete the pieces of old pushes", "error", err.Error())
	}
	return toCopy, nil
}

// downloadLargeFiles downloads a bundle's pieces, and returns the bytes that root must copy from them.
// It asks root first. So it downloads nothing that root would refuse, and it can check the room for both copies.
func (s *Service) downloadLargeFiles(ctx context.Context, request api.PrepareRequest) (toCopy int64, _ error) {
	file, err := s.store.Open(ctx, bundles.FileOf(request.Bundle))
	if err != nil {
		return 0, err
	}
	defer file.Close()

	toCopy, err = s.runner.Lacks(ctx, s.newRequest(request.LabelChanges), file, request.Bundle.Size)
	if err != nil {
		return 0, err
	}
	return toCopy, s.store.DownloadPieces(ctx, request, toCopy)
}

// stage lets root make its own copy of each of a bundle's large files, if it has none yet.
func (s *Service) stage(ctx context.Context, request api.PrepareRequest) error {
	b := request.Bundle
	file, err := s.store.Open(ctx, bundles.FileOf(b))
	if err != nil {
		return err
	}
	defer file.Close()

	var left atomic.Int64
	s.reportLeft(left.Load)
	read := func(ctx context.Context, piece signed.Piece) ([]byte, error) { return s.store.ReadPiece(ctx, b, piece) }
	return s.runner.Stage(ctx, s.newRequest(request.LabelChanges), file, b.Size, read, left.Store)
}
