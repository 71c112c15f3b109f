package executor

import (
	"context"
	"io"
	"slices"
	"time"

	"pace-node/internal/executor/largefiles"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
)

// This file connects package largefiles to the bundles.

// stagingPatience is how long stage waits for an earlier call, which may still be ending after the node hung up.
const stagingPatience = 10 * time.Second

// stage returns the large files of a bundle that this machine lacks, by their index in signed.LargeFiles.
// input starts with the bundle's header and the start of its archive; see signed.Start. The content of the offered
// files follows; see largefiles.Copies.Stage.
func (a *applier) stage(ctx context.Context, request Request, offered []int, input io.Reader) ([]int, error) {
	select {
	case a.staging <- struct{}{}:
		defer func() { <-a.staging }()
	case <-time.After(stagingPatience):
		return nil, ErrBusy
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	files, err := a.receiveList(request, input)
	if err != nil {
		return nil, err
	}
	return a.largeFiles.Stage(ctx, files, offered, input)
}

// receiveList verifies the start of a bundle file, and returns its large files. It refuses what start refuses.
// Otherwise a key that signs only for staging could make the executor parse and store its files on a production
// machine.
func (a *applier) receiveList(request Request, file io.Reader) ([]largefiles.File, error) {
	s, err := a.store.current()
	if err != nil {
		return nil, err
	}
	header, err := signed.ReadHeader(file)
	if err != nil {
		return nil, err
	}
	_, _, err = a.verifier.AuthorizeBundle(s.Floors, header, request.claim(), a.verifier.PreviewLabels)
	if err != nil {
		return nil, err
	}
	listed, err := header.ReadLargeFiles(file)
	if err != nil {
		return nil, err
	}
	return largefiles.Describe(listed)
}

// maxHashAge returns how old the hashes of an attempt's large files may be.
// Somebody who runs "pacectl apply" suspects a fault, and a repair has found one.
func (r Request) maxHashAge() time.Duration {
	isApply := func(change terms.Change) bool { return change.Kind == terms.OfApply }
	if r.Repair || slices.ContainsFunc(r.Carried, isApply) {
		return 0
	}
	return largefiles.HashLifetime
}
