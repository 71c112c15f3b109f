package dispatch

import (
	"context"
	"errors"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/rollout"
	"pace-node/internal/store"
)

// This file delivers the folder of "pacectl run --folder". A signature expires, and a slow link may need longer than
// that. So a machine gets the folder first, and only then a command with a fresh signature.

const (
	// maxUploads limits the uploads of the folder while no machine completes it. Each new leader needs it again.
	maxUploads = 10
	// discardTimeout is short, because the leader deletes an unused folder by itself.
	discardTimeout = 2 * time.Second
)

// deliver has the leader send more of the folder to targets. It uploads the folder if the leader lacks it.
func (r *run) deliver(ctx context.Context, targets []*target) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // A part may take minutes, and an interrupt must not wait for it.
		select {
		case <-r.Interrupted:
			cancel()
		case <-ctx.Done():
		}
	}()

	answer, err := r.askToDeliver(ctx, targets)
	if err == nil && answer.Missing {
		if r.uploads++; r.uploads > maxUploads {
			return errors.New("the leader keeps losing the folder")
		}
		err = rollout.UploadWith(ctx, api.UploadFolder, r.Send, r.Folder, r.Uploading)
		if err == nil {
			answer, err = r.askToDeliver(ctx, targets)
		}
	}

	switch {
	case ctx.Err() != nil, err == nil && answer.Missing:
		return nil // The next round sees to both.
	case err == nil && len(answer.Replies) != len(targets):
		return r.noteFailure(targets, errIncomplete, false)
	case err != nil:
		return r.noteFailure(targets, err, false)
	}

	r.cutOff = false
	for i, t := range targets {
		r.noteDelivery(t, answer.Replies[i])
	}
	return nil
}

func (r *run) askToDeliver(ctx context.Context, targets []*target) (api.FolderAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*api.FolderPartTimeout+silenceLimit)
	defer cancel()
	return api.DeliverFolder.Call(ctx, r.Send, api.FolderRequest{Folder: r.archive, Machines: ids(targets)})
}

// noteDelivery applies the leader's reply to t.
func (r *run) noteDelivery(t *target, reply api.FolderReply) {
	// This is enough for several restarts. Without a limit, a hacked machine could ask for parts for ever.
	maxParts := 4*int(r.archive.Size/store.PartSize) + 16
	t.parts += reply.Parts

	switch {
	case reply.Refusal != "":
		t.giveUp("it did not take the folder: " + reply.Refusal)
	case t.parts > maxParts:
		t.giveUp("it keeps asking for the folder")
	case reply.Offline:
		r.missed(t, api.Offline.String())
	case reply.NoAnswer != "":
		r.missed(t, "the folder does not reach it: "+reply.NoAnswer)
	case reply.Delivered:
		t.silentSince = time.Time{}
		t.step = needsStart
		r.uploads = 0
	case reply.Parts > 0:
		t.silentSince = time.Time{}
	}
}

// discardFolder has the leader delete its copy. Each machine has deleted its own when the command started.
func (r *run) discardFolder(ctx context.Context) {
	if r.cutOff {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, discardTimeout)
	defer cancel()
	_, _ = api.DeliverFolder.Call(ctx, r.Send, api.FolderRequest{Folder: r.archive, Discard: true})
}
