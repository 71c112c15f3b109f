package command

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/schedule/plan"
	"pace-node/internal/store"
	"pace-node/internal/wire"
)

// This file carries the folder of "pacectl run --folder" from the workstation to the leader, and on to the machines.
// Both steps use the upload of a bundle: the receiver asks only for the chunks that it lacks.
// The leader sends the parts itself and serves none, so only the selected machines ever see the folder.

const (
	// parallelDeliveries is how many machines receive parts at once, for one request. They may share a slow link.
	parallelDeliveries = 8
	// deliveryRound is how long one request keeps sending parts. The workstation then repeats it.
	deliveryRound = 3 * time.Second
)

// UploadFolder receives a folder from the workstation, on the leader.
func (s *Service) UploadFolder(_ context.Context, _ api.Sender, request api.PushRequest) (api.WantedPart, error) {
	return s.folders.receive(request, true)
}

// ReceiveFolder receives a folder from the leader.
func (s *Service) ReceiveFolder(_ context.Context, request api.PushRequest) (api.WantedPart, error) {
	if why := s.cfg.Signers.Refusal(""); why != "" {
		return api.WantedPart{}, api.Refuse(why, "")
	}
	return s.folders.receive(request, false)
}

// DeliverFolder sends machines some more of a folder, on the leader. A later request continues where this one ended.
func (s *Service) DeliverFolder(ctx context.Context, _ api.Sender, r api.FolderRequest) (api.FolderAnswer, error) {
	if len(r.Machines) > api.MaxRunMachines {
		return api.FolderAnswer{}, errTooManyMachines
	}
	if r.Discard {
		s.folders.discard(fileOf(r.Folder), true)
		return api.FolderAnswer{}, nil
	}
	source := s.folders.complete(fileOf(r.Folder))
	if source == nil {
		return api.FolderAnswer{Missing: true}, nil
	}

	replies := make([]api.FolderReply, len(r.Machines))
	deadline := time.Now().Add(deliveryRound)
	staleEpoch := s.node.StaleEpoch()
	limit.Parallel(r.Machines, parallelDeliveries, func(i int, id string) {
		switch {
		case staleEpoch[id]:
			replies[i].Refusal = plan.StaleEpochCause
		case !s.node.Connected(id):
			replies[i].Offline = true
		case time.Now().Before(deadline):
			replies[i] = s.deliver(ctx, source, r.Folder, id, deadline)
		}
	})
	return api.FolderAnswer{Replies: replies}, nil
}

// deliver sends parts to one machine until it has them all. After the deadline, it stops once it has sent any.
func (s *Service) deliver(
	ctx context.Context, source *store.Shared, archive fleet.Bundle, id string, deadline time.Time,
) (reply api.FolderReply) {
	var wanted api.WantedPart // The size 0 stands for the list of chunks.
	for {
		data, err := source.Serve(store.Part{File: fileOf(archive), Offset: wanted.Offset, Size: wanted.Size})
		if err != nil {
			reply.NoAnswer = api.ClipReason(err.Error())
			return reply
		}
		request := api.PushRequest{Bundle: archive, Index: data}
		if wanted.Size > 0 {
			request = api.PushRequest{Bundle: archive, Offset: wanted.Offset, Part: data}
			reply.Parts++
		}

		call, cancel := context.WithTimeout(ctx, api.FolderPartTimeout)
		wanted, err = api.OrderFolder.Send(call, s.node, id, request)
		cancel()

		switch {
		case api.HasCode(err, wire.CodeRefusedByRule):
			reply.Refusal = api.ClipReason(api.ReasonOf(err))
		case err != nil:
			reply.NoAnswer = api.ClipReason(api.ReasonOf(err))
		case wanted.Size == 0:
			reply.Delivered = true
		case reply.Parts == 0 || time.Now().Before(deadline):
			continue
		}
		return reply
	}
}
