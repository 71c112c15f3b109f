package review

// This file fetches the content of an earlier push from the leader.

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/cli/session"
	"pace-node/internal/format/signed"
)

// maxFetched limits the bytes of an archive that a review fetches, so that a rollback starts soon.
const maxFetched = 8 << 20

var errLargeArchive = fmt.Errorf("its templates were not tried, because it has more than %d MiB", maxFetched>>20)

// FetchList returns the list of a push, which is empty if the push has none.
func FetchList(s *session.Session, number int) (list.List, error) {
	ctx, cancel := context.WithTimeout(s.Ctx, reviewTimeout)
	defer cancel()
	return readList(&remoteArchive{ctx: ctx, send: s.Send, number: number})
}

// FetchPacked returns the list of a push. It adds the archive if there are templates to try for listed machines.
// After an error, the result has whatever has arrived in full.
func FetchPacked(s *session.Session, number int, header signed.Header) (*pack.Packed, error) {
	ctx, cancel := context.WithTimeout(s.Ctx, reviewTimeout)
	defer cancel()
	remote := &remoteArchive{ctx: ctx, send: s.Send, number: number}

	var start, whole bytes.Buffer
	listed, err := readList(io.TeeReader(remote, &start))
	if err != nil {
		return &pack.Packed{}, err
	}

	packed := &pack.Packed{List: &listed}
	hasTemplates := slices.ContainsFunc(listed.Entries, func(entry list.Entry) bool { return entry.Template })
	if !hasTemplates || len(listed.Machines) == 0 {
		return packed, nil
	}
	if header.Size > maxFetched {
		return packed, errLargeArchive
	}

	if err := header.CopyArchive(&whole, io.MultiReader(&start, remote)); err != nil { // This verifies its digest.
		return packed, err
	}
	packed.Archive = whole.Bytes()
	return packed, nil
}

// readList reads only the start of an archive, where the list is.
func readList(archive io.Reader) (list.List, error) {
	encoded, err := signed.ReadFileList(io.LimitReader(archive, maxFetched), list.MaxUntrusted)
	if err != nil || encoded == nil {
		return list.List{}, err
	}
	return list.DecodeUntrusted(encoded)
}

// remoteArchive reads the archive of a push, with one request for each part.
type remoteArchive struct {
	ctx    context.Context
	send   api.Caller
	number int

	fetched int // bytes
	unread  bytes.Reader
}

func (r *remoteArchive) Read(buffer []byte) (int, error) {
	if r.unread.Len() == 0 {
		part, err := api.ReadArchive.Call(r.ctx, r.send, api.FilesRequest{Number: r.number, Skip: r.fetched})
		if err != nil {
			return 0, err
		}
		r.fetched += len(part.Data)
		r.unread.Reset(part.Data)
	}
	return r.unread.Read(buffer)
}
