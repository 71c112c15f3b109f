package runs

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/schedule/plan"
	"pace-node/internal/store"
)

// This file carries the folder of "pacectl run --folder" from the workstation to the leader, and on to the machines.
// The folder travels as one archive. Both steps reuse the protocol and the types that upload a bundle, such as
// fleet.Bundle. The sender first sends the list of the archive's chunks, and the receiver asks for the parts it lacks.
// A machine cannot download the folder by itself. So only the machines that the leader sends it to ever see it.
//
// Only parallelDeliveries machines get parts at once. Each has a "turn", which ends after deliveryRound.
// The workstation repeats its request until every machine has the whole folder.

const (
	// parallelDeliveries is how many machines receive parts of one folder at once. They may share a slow link.
	parallelDeliveries = 8
	// deliveryRound is how long one machine gets parts before it is the turn of another.
	deliveryRound = 3 * time.Second
)

// UploadFolder receives a folder from the workstation, on the leader.
func (s *Service) UploadFolder(_ context.Context, _ api.Sender, request api.PushRequest) (api.WantedPart, error) {
	return s.folders.receive(request, fromWorkstation)
}

// ReceiveFolder receives a folder from the leader.
func (s *Service) ReceiveFolder(_ context.Context, request api.PushRequest) (api.WantedPart, error) {
	// This request has no signature to verify. So refuse it only if this machine would refuse work from every key.
	if why := s.cfg.Signers.RefusalOfAll(); why != "" {
		return api.WantedPart{}, api.Refuse(why, "")
	}
	return s.folders.receive(request, fromLeader)
}

// DeliverFolder runs on the leader. It starts one turn for each of the machines, and returns without waiting.
// The workstation collects the machines' replies with RunCommand.
func (s *Service) DeliverFolder(_ context.Context, _ api.Sender, r api.FolderRequest) (api.FolderAnswer, error) {
	if len(r.Machines) > api.MaxRunMachines {
		return api.FolderAnswer{}, errTooManyMachines
	}
	key := runKey{id: r.RunID, token: r.Token}
	if r.Discard { // The run has ended, so stop sending, and delete the leader's copy.
		s.calls.end(key)
		s.folders.discard(fileOf(r.Folder))
		return api.FolderAnswer{}, nil
	}

	source := s.folders.complete(fileOf(r.Folder))
	if source == nil { // The leader does not have the whole folder.
		return api.FolderAnswer{Missing: true}, nil
	}

	staleEpoch := s.node.StaleEpoch() // the machines that have not followed the fleet's last "pacectl recover"
	for _, id := range r.Machines {
		s.calls.start(key, id, func(ctx context.Context) api.RunReply {
			switch {
			case staleEpoch[id]:
				return api.RunReply{Folder: &api.FolderProgress{Refusal: plan.StaleEpochCause}}
			case !s.node.Connected(id):
				return api.RunReply{Offline: true}
			}
			return api.RunReply{Folder: new(s.deliver(ctx, source, r.Folder, id))}
		})
	}
	return api.FolderAnswer{}, nil
}

// deliver sends parts to one machine, until it has them all or its round is over.
func (s *Service) deliver(ctx context.Context, source *folder, archive fleet.Bundle, id string) api.FolderProgress {
	// A request without data asks which part the machine needs next. Ask before the machine gets a turn, so that a
	// frozen machine holds no turn. A machine that freezes later keeps its turn until its session ends.
	wanted, err := s.sendPart(ctx, id, api.PushRequest{Bundle: archive})

	// The machine answers "busy" if it has no transfer of this folder to continue. The list of chunks starts one.
	// "Busy" can also mean that the machine has too many folders. It then refuses that list too.
	needsChunkList := api.HasCode(err, wire.CodeBusy)
	switch {
	case needsChunkList: // The loop below sends the list.
	case err != nil:
		return failedDelivery(0, err)
	case wanted.Size == 0: // The machine already has the whole folder.
		return api.FolderProgress{Delivered: true}
	}

	if err := source.turns.Acquire(ctx, 1); err != nil {
		return failedDelivery(0, err)
	}
	defer source.turns.Release(1)

	// The list of chunks does not count as a part. Send at least one real part, even if the list took the whole turn.
	parts := 0
	for began := time.Now(); parts == 0 || time.Since(began) < deliveryRound; {
		part := store.Part{File: source.file, Offset: wanted.Offset, Size: wanted.Size}
		if needsChunkList {
			part = store.Part{File: source.file} // For a part without a size, Serve returns the list of chunks.
		}
		data, err := source.store.Serve(part)
		if err != nil {
			return api.FolderProgress{Parts: parts, NoAnswer: api.ClipReason(err.Error())}
		}
		request := api.PushRequest{Bundle: archive, Index: data}
		if !needsChunkList {
			request = api.PushRequest{Bundle: archive, Offset: wanted.Offset, Part: data}
			parts++
		}
		needsChunkList = false

		if wanted, err = s.sendPart(ctx, id, request); err != nil {
			return failedDelivery(parts, err)
		}
		if wanted.Size == 0 { // Nothing is missing any more.
			return api.FolderProgress{Parts: parts, Delivered: true}
		}
	}
	return api.FolderProgress{Parts: parts}
}

func (s *Service) sendPart(ctx context.Context, id string, request api.PushRequest) (api.WantedPart, error) {
	ctx, cancel := context.WithTimeout(ctx, api.FolderPartTimeout)
	defer cancel()
	return api.OrderFolder.Send(ctx, s.node, id, request)
}

// failedDelivery describes a delivery that ended with err, after this many parts had been sent.
func failedDelivery(parts int, err error) api.FolderProgress {
	reason := api.ClipReason(api.ReasonOf(err))
	if api.HasCode(err, wire.CodeRefusedByRule) {
		return api.FolderProgress{Parts: parts, Refusal: reason}
	}
	return api.FolderProgress{Parts: parts, NoAnswer: reason}
}
