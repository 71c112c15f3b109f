// Package upload is the workstation's side of a push.
// It sends a file to the leader, in the parts that the leader lacks.
//
// The first request has the index, which lists the file's chunks. Each answer names the part that the leader wants
// next. An answer with the size 0 means that the leader has the whole file.
// A bundle's large files are not in that file. See large.go for how they follow it.
package upload

import (
	"bytes"
	"context"
	"errors"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/rollout/bundles"
	"pace-node/internal/store"
	"pace-node/internal/util/async"
)

// Timeout bounds one request of an upload. The last one waits for the voters to copy the file.
const Timeout = 10 * time.Minute

// uploadRetries is how often in a row an upload may fail without making progress. The pauses add up to 36 seconds.
const uploadRetries = 8

// maxSends is how often the same bytes may be sent. An honest leader asks again only for what it has lost, or for what
// only its predecessor had. Without a limit, a hacked leader could keep an upload going for ever.
const maxSends = 5

var (
	errEndless = api.Refuse("the leader asks for the same data again and again, so the upload was ended",
		"Its disk may be faulty. To look for the cause, run: pacectl doctor")
	errAwaitsPieces = api.Refuse("a majority of the voters lacks the bundle's large files", "Push its folder again.")
)

// Bundle pushes a bundle file without large files, as Push.Send does.
// Before each part, it calls progress with the bytes that are left.
func Bundle(ctx context.Context, send api.Caller, file []byte, policy fleet.Policy, progress func(left int64)) error {
	return Send(ctx, pushOver(api.Push, send, progress), file, policy)
}

// File sends a file in the same way as Bundle, but with another operation and without a policy.
func File(ctx context.Context, op uploadOp, send api.Caller, file []byte, progress func(left int64)) error {
	return Send(ctx, pushOver(op, send, progress), file, fleet.Policy{})
}

// uploadOp is an operation that receives a file in parts.
type uploadOp = api.Op[api.PushRequest, api.WantedPart]

// pushOver returns a Receiver that sends each request as the operation op, with a timeout, and reports the progress.
func pushOver(op uploadOp, send api.Caller, progress func(left int64)) Receiver {
	return func(ctx context.Context, request api.PushRequest) (api.WantedPart, error) {
		wanted, err := callWithTimeout(ctx, op, send, request)
		if wanted.Size > 0 && progress != nil {
			progress(wanted.Left)
		}
		return wanted, err
	}
}

// Receiver delivers one request to the leader.
type Receiver func(context.Context, api.PushRequest) (api.WantedPart, error)

// Send uploads a file part by part, with one call of push for each request. It retries after transient errors.
// policy has the rollout's options, such as the canary and the soak time.
// A caller on the leader itself uses Send directly, instead of Push.Send.
// Send uploads no large files. It returns errAwaitsPieces unless a majority of the voters has them.
func Send(ctx context.Context, push Receiver, file []byte, policy fleet.Policy) error {
	chunks, err := store.ListChunks(file)
	if err != nil {
		return err
	}
	first := api.PushRequest{Bundle: bundles.Identify(file), Index: chunks, Policy: policy}

	// The signed header names the signing key, so the leader can refuse a push before the upload.
	// Ignore an error, because the folder of "pacectl run" has no header.
	header, _ := signed.ReadHeader(bytes.NewReader(file))
	first.Header = header.Raw

	request := first
	var previousErr error
	var accepted int // bytes
	for failures := 0; ; {
		wanted, err := push(ctx, request)
		if previousErr != nil && api.HasCode(err, wire.CodeNotLeader) {
			// This was a retry. If the previous request got no answer, the push may still take effect.
			// Return that request's error, because "no leader" would suggest that nothing has happened.
			return previousErr
		}
		previousErr = err

		if err != nil {
			failures++
			if !isTransient(err) {
				return err
			}
			if mayRetry := pauseAfter(ctx, failures); !mayRetry {
				return err
			}
			request = first // Send the index again. The leader, which may be a new one, then names the part it lacks.
			continue
		}

		if wanted.AwaitsPieces {
			return errAwaitsPieces
		}
		if wanted.Size == 0 {
			return nil
		}
		if wanted.Size < 0 || wanted.Offset < 0 || wanted.Offset > int64(len(file))-wanted.Size {
			return errors.New("the leader asked for a part outside the bundle")
		}

		// Only an accepted part counts as progress. Each retry starts with the index, so if an accepted index reset
		// failures, a part that always fails would be retried for ever.
		if sentPart := request.Index == nil; sentPart {
			failures = 0
		}
		accepted += len(request.Part)
		if accepted/maxSends > len(file) {
			return errEndless
		}

		part := file[wanted.Offset : wanted.Offset+wanted.Size]
		request = api.PushRequest{Bundle: first.Bundle, Offset: wanted.Offset, Part: part, Policy: policy}
	}
}

func isTransient(err error) bool {
	return api.FailureOf(err).Code == api.CodeNoAnswer || api.HasCode(err, wire.CodeBusy)
}

// pauseAfter waits before a retry. failures is how many there have been since the last progress.
func pauseAfter(ctx context.Context, failures int) (mayRetry bool) {
	return failures <= uploadRetries && async.Sleep(ctx, time.Duration(failures)*time.Second)
}
