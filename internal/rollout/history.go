package rollout

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/plan"
	"pace-node/internal/signed"
	"pace-node/internal/wire"
)

const historyHint = "To list the pushes that are kept, run: pacectl history"

// describeHistory lists the pushes that the voters keep, newest first.
func describeHistory(v *fleet.View, facts plan.Facts) (pushes []api.Pushed) {
	r := v.Rollout()
	machines := map[int64]int{}
	for m := range v.Members() {
		machines[m.Deployment.Serial]++
	}

	for _, past := range r.History() {
		pushed := describePush(past.Release)
		pushed.Machines = machines[past.Serial]
		switch isNewest := past.Bundle == r.Newest.Bundle; {
		case past.Finished && (past.Incomplete || (isNewest && plan.Incomplete(v, facts))):
			pushed.Outcome = api.PushIncomplete
		case past.Finished:
			pushed.Outcome = api.PushFinished
		case (isNewest && plan.IsStopped(r)) || (!isNewest && past.HadFailures):
			pushed.Outcome = api.PushStopped
		case isNewest && r.Staged():
			pushed.Outcome = api.PushStaged
		case isNewest:
			pushed.Outcome = api.PushRollingOut
		default:
			pushed.Outcome = api.PushReplaced
		}
		pushes = append(pushes, pushed)
	}
	return pushes
}

func describePush(release fleet.Release) api.Pushed {
	return api.Pushed{
		Number: release.Number, Bundle: signed.Version(release.Serial), At: release.Serial,
		Signer: release.Signer, Origin: release.Origin,
	}
}

// storedPush is the open file of a push.
type storedPush struct {
	io.Closer
	header  signed.Header
	archive io.Reader
}

// openPush opens a push of the history. The number 0 means the newest.
func (s *Service) openPush(ctx context.Context, number int) (*storedPush, error) {
	r := s.node.View().Rollout()
	if r == nil {
		return nil, api.Refuse("no bundle was pushed", "To push one, run: pacectl push FOLDER")
	}
	history := r.History()
	at := slices.IndexFunc(history, func(past fleet.Past) bool { return past.Number == number || number == 0 })
	if at < 0 {
		return nil, api.Refuse(fmt.Sprintf("the voters do not keep a push #%d", number), historyHint)
	}

	past := history[at]
	file, err := s.store.Open(ctx, fileOf(past.Bundle))
	if err != nil {
		return nil, api.Refuse(fmt.Sprintf("the file of push #%d is gone: %s", past.Number, api.ReasonOf(err)),
			"Check out its commit, and push that.")
	}

	push := &storedPush{Closer: file, archive: bufio.NewReader(file)}
	if push.header, err = signed.ReadHeader(push.archive); err != nil {
		file.Close()
		return nil, err
	}
	return push, nil
}

// GetSignature returns the signed header of a push.
func (s *Service) GetSignature(ctx context.Context, _ api.Sender, ref api.PushRef) (api.Signature, error) {
	push, err := s.openPush(ctx, ref.Number)
	if err != nil {
		return api.Signature{}, err
	}
	return api.Signature{Header: push.header.Raw}, push.Close()
}

// ListFiles returns as many of the newest bundle's files as fit into an answer.
func (s *Service) ListFiles(ctx context.Context, _ api.Sender, request api.FilesRequest) (api.FileList, error) {
	push, err := s.openPush(ctx, 0)
	if err != nil {
		return api.FileList{}, err
	}
	defer push.Close()

	files, err := signed.List(push.archive)
	if err != nil {
		return api.FileList{}, err
	}

	list := api.FileList{Serial: push.header.Serial, Total: len(files)}
	room := wire.MaxAnswer / 2
	for _, file := range files[min(max(request.Skip, 0), len(files)):] {
		encoded, _ := json.Marshal(file)
		if room -= len(encoded); room < 0 {
			break
		}
		list.Files = append(list.Files, file)
	}
	return list, nil
}

// Rollback pushes the archive of an earlier push under a new signed header. It also ends a pause.
func (s *Service) Rollback(ctx context.Context, from api.Sender, request api.RollbackRequest) (api.None, error) {
	push, err := s.openPush(ctx, request.Number)
	if err != nil {
		return api.None{}, err
	}
	file, err := io.ReadAll(io.MultiReader(bytes.NewReader(request.Header), push.archive))
	push.Close()
	if err != nil {
		return api.None{}, err
	}

	// Handle it like any other push, which also verifies that the header matches the archive.
	here := func(ctx context.Context, part api.PushRequest) (api.WantedPart, error) {
		return s.Push(ctx, from, part)
	}
	request.Policy.Repair = rollbackRepairs(s.node.View(), request.Number)
	if err := uploadWith(ctx, here, file, request.Policy); err != nil {
		return api.None{}, err
	}

	// An operator who has paused a bad rollout must not have to resume it in order to abort it.
	if s.node.View().Bool(fleet.SettingProvisionPaused) {
		_, err = s.Resume(ctx, from, api.None{})
	}
	return api.None{}, err
}
