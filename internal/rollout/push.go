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
	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/rollout/bundles"
	"pace-node/internal/rollout/upload"
	"pace-node/internal/store"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/async"
	"pace-node/internal/util/suggest"
)

// The workstation uploads a bundle in several requests. The first has the index, which lists the chunks of the bundle's
// file. The leader answers each request with the part that it wants next.
// A CI pipeline has a limited key and a limited login, which from.Limited marks. It must not be able to
// disturb an operator's push.

// abandonedAfter is how long an unfinished upload blocks other pushes.
const abandonedAfter = 10 * time.Second

var (
	errOtherPush = api.Refuse("another push is in progress",
		"If you have just interrupted it, push again in "+abandonedAfter.String()+". Otherwise run: pacectl rollout")
	errStillCopying = api.Busy("the bundle has arrived, and the voters are still copying it",
		"To see whether its rollout starts, run: pacectl rollout")
)

// uploadSlot receives one push at a time on the leader.
type uploadSlot struct {
	sync.Mutex
	key        string          // the fingerprint of a limited key, or "" for all other keys
	file       *store.Transfer // nil between uploads
	lastPart   time.Time       // when file last grew
	committing bool            // file is complete, and is being copied to the voters

	announced store.File // the file of the latest index that was accepted; uploads.mu guards it
}

// uploads has one slot for each limited key, by its fingerprint, and one under "" that all other keys share.
// So a stolen key can only block itself.
type uploads struct {
	mu    sync.Mutex
	byKey map[string]*uploadSlot
}

// of returns the slot that a request belongs to, and creates it if needed.
// A request with an index belongs to the slot of limitedKey.
// A later part names no key, so it finds its slot by its file. If no slot has announced that file, the part gets the
// slot of limitedKey too, and receive refuses the part.
func (all *uploads) of(request api.PushRequest, limitedKey string) *uploadSlot {
	all.mu.Lock()
	defer all.mu.Unlock()

	for _, u := range all.byKey {
		if len(request.Index) == 0 && u.announced == bundles.FileOf(request.Bundle) {
			return u
		}
	}
	if all.byKey == nil {
		all.byKey = map[string]*uploadSlot{}
	}
	if all.byKey[limitedKey] == nil {
		all.byKey[limitedKey] = &uploadSlot{key: limitedKey}
	}
	return all.byKey[limitedKey]
}

// announce records the file that u receives, so that the file's parts find their upload.
func (all *uploads) announce(u *uploadSlot, file store.File) {
	all.mu.Lock()
	defer all.mu.Unlock()
	u.announced = file
}

// Push receives the index or a part of a bundle. Once the file is complete, it starts the rollout.
// It returns the part to send next. An empty WantedPart without an error means that the push is committed.
// If the bundle's large files are still missing, the answer has AwaitsPieces instead; see pieces.go.
func (s *Service) Push(ctx context.Context, from api.Sender, request api.PushRequest) (api.WantedPart, error) {
	if r := s.node.View().Rollout(); r != nil && r.Newest().Digest == request.Bundle.Digest {
		// This push is already committed. The workstation has missed the answer, and repeats its last request.
		return api.WantedPart{}, nil
	}
	limitedKey, err := s.limitedKeyOf(request)
	if err != nil {
		return api.WantedPart{}, err
	}
	startsUnlimitedUpload := len(request.Index) > 0 && limitedKey == ""
	if from.Limited && startsUnlimitedUpload {
		return api.WantedPart{}, api.ErrNeedsLimitedKey
	}

	u := s.uploads.of(request, limitedKey)
	// The unlimited keys share the slot "". A limited login must not send parts to that slot, because one wrong part
	// would end an operator's upload. ErrInterrupted tells the sender to begin again.
	if from.Limited && u.key == "" {
		return api.WantedPart{}, store.ErrInterrupted
	}
	if wanted, err := s.receive(u, request); err != nil || wanted.Size > 0 {
		return wanted, s.explainDisk(ctx, err, "bundle", s.store.Dir)
	}

	// The file is complete. Commit the push, and free the slot even if that fails.
	awaitsPieces, err := s.commit(ctx, request, from)

	u.Lock()
	defer u.Unlock()
	u.file = nil
	u.committing = false
	return api.WantedPart{AwaitsPieces: awaitsPieces}, err
}

// limitedKeyOf returns the key's fingerprint if a request starts the upload of a limited key, and otherwise "".
// It refuses what that key may not push. commit checks the file's own header again.
func (s *Service) limitedKeyOf(request api.PushRequest) (string, error) {
	header, err := signed.ReadHeader(bytes.NewReader(request.Header))
	if err != nil || len(s.cfg.Signers.LimitOf(header.Key)) == 0 {
		return "", nil // A missing or invalid header is no error here: the request just has no limited key.
	}

	// Accept only a new header. Every learner can read the headers of earlier pushes, so sending one does not prove
	// that the sender has the key.
	// last is the serial that this key's next push must exceed. If a wrong clock has put last in the future, an honest
	// header can be older. Skip the check then.
	last := s.node.View().Rollout().NewestBinding(header.Key).Serial
	if header.Serial <= last && !terms.InFuture(last, time.Now().Unix()) {
		return "", api.Refuse("the bundle is not newer than the fleet's",
			"Another push came first. To see it, run: pacectl history")
	}
	return header.Key, s.cfg.Signers.CheckSelector(header.Key, header.Only)
}

// receive stores the request's index or part, and returns the part that the leader needs next.
func (s *Service) receive(u *uploadSlot, request api.PushRequest) (api.WantedPart, error) {
	u.Lock()
	defer u.Unlock()

	otherUpload := u.file != nil && u.file.File != bundles.FileOf(request.Bundle)
	if u.committing && !otherUpload { // The workstation has lost its connection, and asks again.
		return api.WantedPart{}, errStillCopying
	}
	otherIsActive := otherUpload && time.Since(u.lastPart) < abandonedAfter
	if u.committing || otherIsActive {
		return api.WantedPart{}, errOtherPush
	}

	file, err := s.continueUpload(u, request)
	if err != nil {
		u.file = nil
		return api.WantedPart{}, err
	}
	s.cfg.Board.Clear(conditions.BundleStoreUnwritable)
	s.uploads.announce(u, file.File)

	offset, size := file.Wanted()
	u.file = file
	u.lastPart = time.Now()
	u.committing = size == 0
	return api.WantedPart{Offset: offset, Size: size, Left: file.Left()}, nil
}

// continueUpload begins a transfer if the request has an index, and otherwise adds its part to the current transfer.
func (s *Service) continueUpload(u *uploadSlot, request api.PushRequest) (_ *store.Transfer, err error) {
	file := u.file
	switch {
	case len(request.Index) > 0:
		file, err = s.store.BeginUpload(u.key, bundles.FileOf(request.Bundle), request.Index)
	case file == nil || file.File != bundles.FileOf(request.Bundle):
		err = store.ErrInterrupted
	default:
		err = file.Add(request.Offset, request.Part)
	}

	if err == nil && file.Left() == 0 {
		err = file.Complete()
	}
	return file, err
}

// explainDisk handles a disk error, and returns any other err unchanged. what names the data that could not be written.
// After a disk error, this node tries to hand leadership to another voter, and redirects the command to that voter.
// If that fails, the returned error names this machine, because the operator may be on another one.
func (s *Service) explainDisk(ctx context.Context, err error, what, dir string) error {
	var cause string
	name := s.name(s.node.ID())
	if failure, ok := errors.AsType[syscall.Errno](err); ok {
		cause = fmt.Sprintf("%s cannot write the %s to its disk, in %s: %v", name, what, dir, failure)
	} else if noRoom, ok := errors.AsType[*durable.NoRoomError](err); ok {
		cause = fmt.Sprintf("%s has %v", name, noRoom)
	} else {
		return err
	}
	return s.node.DiskFailed(ctx, cause, "Nothing was changed. On "+name+": "+suggest.Command(suggest.ShowDisk, dir))
}

// commit validates the complete file, copies it to the voters, and starts its rollout.
// If a majority of the voters lacks pieces of the bundle's large files, it starts nothing, and returns awaitsPieces.
func (s *Service) commit(ctx context.Context, request api.PushRequest, from api.Sender) (awaitsPieces bool, _ error) {
	push, err := s.inspect(ctx, request.Bundle)
	if err != nil {
		return false, err
	}
	push.Policy = request.Policy
	push.Limited = len(s.cfg.Signers.LimitOf(push.Signer)) > 0
	command := fleet.AddPush(push, from.Key.String(), time.Now().Unix())
	if err := s.checkAllowed(ctx, push, command, from); err != nil {
		return false, err
	}

	if err := s.replicate(ctx, push); err != nil {
		return false, api.Refuse("cannot copy the bundle to a majority of the voters: "+err.Error(), "pacectl status")
	}
	if push.LargeSize > 0 {
		complete, err := s.expectPieces(ctx, push)
		if err != nil {
			return false, err
		}
		if !complete {
			return true, nil
		}
	}

	if err := s.node.Propose(ctx, command); err != nil {
		return false, err
	}
	// The push may fix a problem of the selected machines, so end their backoff.
	for m := range s.node.View().Members() {
		if push.Only.Selects(&m) {
			s.ForgetProblem(m.ID)
		}
	}
	return false, nil
}

// checkAllowed returns why the fleet refuses a push, or nil. command would commit the push.
// It runs before anything is copied to the other voters, and before the upload of any large file.
func (s *Service) checkAllowed(ctx context.Context, push fleet.Push, command fleet.Command, from api.Sender) error {
	if from.Limited && !push.Limited {
		return api.ErrNeedsLimitedKey
	}
	if err := s.cfg.Signers.CheckSelector(push.Signer, push.Only); err != nil {
		return err
	}
	if trial := s.node.View().Try(command); trial.Err != "" { // This applies the command to a copy of the state.
		return api.Refuse(trial.Err, trial.Hint)
	}
	return s.cfg.Signers.CheckAccepted(ctx, push.Signer) // Some online machine must trust the key.
}

// inspect catches an operator's mistakes early. Security does not depend on it: each machine verifies for itself.
func (s *Service) inspect(ctx context.Context, b fleet.Bundle) (push fleet.Push, err error) {
	file, err := s.store.Open(ctx, bundles.FileOf(b))
	if err != nil {
		return push, err
	}
	defer file.Close()

	content := bufio.NewReader(file)
	header, err := s.readHeader(content)
	switch {
	case err != nil:
		return push, err
	case header.Fleet != s.node.View().FleetID():
		return push, api.Refuse("the bundle is signed for another fleet", "Push its folder to this fleet.")
	case terms.InFuture(header.Serial, time.Now().Unix()) && !s.followsEarlierPush(header.Serial):
		return push, api.RefuseFuture("bundle", header.Serial)
	}
	if err := header.CopyArchive(io.Discard, content); err != nil {
		return push, err
	}

	// History and the log show a push as a rollback only if it has the files that it claims to restore.
	restored := s.node.View().Rollout().Push(header.Origin.Restores)
	if restored == nil || restored.Archive != header.SHA256 {
		header.Origin.Restores = 0
	}

	archive := func() io.Reader { return io.NewSectionReader(file, int64(len(header.Raw)), header.Size) }
	scripts, err := signed.FindScripts(archive())
	if err != nil {
		return push, err
	}
	largeFiles, err := signed.LargeFiles(archive())

	// The workstation's request is not signed, so take only the file's digest and size from it.
	b = fleet.Bundle{Serial: header.Serial, Digest: b.Digest, Size: b.Size}
	for _, large := range largeFiles {
		b.LargeSize += large.Pieces.Size()
	}
	return fleet.Push{
		Bundle: b, Origin: header.Origin.Shortened(), Signer: header.Key, Unix: scripts.Unix, Windows: scripts.Windows,
		Only: header.Only, Archive: header.SHA256, Timeout: cmp.Or(header.Timeout, signed.DefaultTimeout),
	}, err
}

// readHeader is signed.ReadHeader. If this version is too old, the error names this machine, because the operator may
// be on another one.
func (s *Service) readHeader(content io.Reader) (signed.Header, error) {
	header, err := signed.ReadHeader(content)
	if errors.Is(err, signed.ErrTooOld) {
		return header, api.RefuseAsTooOld(s.name(s.node.ID()), "bundle")
	}
	return header, err
}

// followsEarlierPush reports whether serial is that of an earlier push plus 1. A serial is normally the signing time.
// Say a wrong clock has dated a push next year.
// Only a higher serial can replace that push, so inspect accepts the next serial, although it is in the future too.
// A limited key's push allows no such exception. Other keys need not exceed its serial.
func (s *Service) followsEarlierPush(serial int64) bool {
	earlier := s.node.View().Rollout().PushWithSerial(serial - 1)
	return earlier != nil && !earlier.Limited
}

// replicate returns when a majority of the voters has a push's bundle, so that any later leader can reach a copy.
func (s *Service) replicate(ctx context.Context, push fleet.Push) error {
	ctx, cancel := context.WithTimeout(ctx, upload.Timeout)
	defer cancel()

	request := api.CopyRequest{Bundle: push.Bundle, LimitedSigner: push.LimitedSigner()}
	const tries = 4 // A voter may not know a new leader yet.
	return async.Majority(ctx, s.node.View().Voters(), tries, func(ctx context.Context, voter fleet.Member) error {
		if _, err := api.OrderCopy.Send(ctx, s.node, voter.ID, request); err != nil {
			return fmt.Errorf("%s: %s", s.name(voter.ID), api.ReasonOf(err))
		}
		return nil
	})
}
