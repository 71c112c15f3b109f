// Package bundles keeps a machine's bundle files and the pieces of their large files.
// It also carries both between machines.
//
// Package store knows files only by their digests. This package tells it which files the fleet's pushes still need.
// A machine downloads a bundle from a voter, or from a neighbour: a learner at the same site that already has it.
package bundles

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/store"
	"pace-node/internal/system/durable"
	"pace-node/internal/transport"
)

const (
	partTimeout = time.Minute
	// neighbourDialTimeout is short, because a neighbour is on the same site, and a firewall may drop the connection.
	neighbourDialTimeout = 3 * time.Second
)

// Node is what a Store needs from its node. Any goroutine may call the methods.
type Node interface {
	store.Node
	// Call sends a request to a connected machine.
	Call(ctx context.Context, id string, method wire.Method, payload []byte) ([]byte, error)
	// Dial opens a new session with any member, at the address that it has announced. The caller must close it.
	Dial(ctx context.Context, id string) (*transport.Session, error)
}

// Config configures a Store.
type Config struct {
	Node      Node
	Dir       string // for the bundle files; created on first use
	PiecesDir string // for the pieces of their large files; created on first use
	// Space returns the disk space of PiecesDir.
	Space  func() (durable.DiskSpace, error)
	Logger *slog.Logger
}

// Store holds this machine's bundle files, and their large files. It is safe for concurrent use.
type Store struct {
	*store.Shared // the bundle files
	Pieces        *store.Pieces
	Dir           string // see Config
	PiecesDir     string

	node   Node
	logger *slog.Logger
	copier *copier
}

// NewStore returns a Store that deletes and fetches nothing by itself until Run is called.
func NewStore(cfg Config) *Store {
	// The voters keep up to MaxPushes pushes, and up to MaxHistory more for each limited signing key.
	const mostPushes = fleet.MaxPushes + signed.MaxSigners*fleet.MaxHistory

	s := &Store{Dir: cfg.Dir, PiecesDir: cfg.PiecesDir, node: cfg.Node, logger: cfg.Logger, copier: newCopier()}
	s.Shared = store.NewShared(store.Config{
		Dir: cfg.Dir, Needs: s.neededFiles, MaxNeeded: mostPushes, Logger: cfg.Logger,
		Sources: func() []string { return store.OtherVoters(cfg.Node) },
		IsVoter: s.isVoter,
		Owner:   s.limitedSignerOf, // Downloads of a limited key's bundles then never delay other downloads.
	}, signed.MaxSize, s.askPart)
	s.Pieces = store.OpenPieces(store.PiecesConfig{
		Dir: cfg.PiecesDir, Files: s.Shared, Kept: s.keptBundles, Space: cfg.Space, Logger: cfg.Logger,
	})
	return s
}

// isVoter reports whether this machine holds the whole state of its fleet, with the pushes.
func (s *Store) isVoter() bool {
	v := s.node.View()
	if v == nil {
		return false
	}
	self, _ := v.Member(s.node.ID())
	return self.Role == fleet.RoleVoter || v.Rollout() != nil // A machine that is being promoted has the pushes too.
}

// limitedSignerOf returns the fingerprint of the key that has pushed a file, if that key is limited to some machines.
// Otherwise it returns "". It always returns "" on a learner, because a learner's state has no pushes.
func (s *Store) limitedSignerOf(file store.File) string {
	v := s.node.View()
	if v == nil || v.Rollout() == nil {
		return ""
	}
	for _, push := range v.Rollout().Pushes {
		if push.Digest == file.Digest {
			return push.LimitedSigner()
		}
	}
	return ""
}

// Identify returns the digest and size of a bundle file. It leaves Serial unset, which is the timestamp in the
// bundle's signature.
func Identify(file []byte) fleet.Bundle { return bundleOf(store.Identify(file)) }

func bundleOf(f store.File) fleet.Bundle { return fleet.Bundle{Digest: f.Digest, Size: f.Size} }

// FileOf returns a bundle's digest and size, by which a Store identifies the bundle's file.
func FileOf(b fleet.Bundle) store.File { return store.File{Digest: b.Digest, Size: b.Size} }

// neededFiles returns the files that machines may still ask for. On a learner it returns nil, because the
// rollout is not part of a learner's state.
func (s *Store) neededFiles() *store.Needs {
	v := s.node.View()
	if v == nil || v.Rollout() == nil {
		return nil
	}

	// The store keeps trying to fetch a required file. So only the current pushes are required: those that a machine
	// has, has tried last, or should get. Those have at least the level NeededNow.
	// The other pushes are optional, because a backup leaves out their files. After a restore, no voter has them.
	var needs store.Needs
	needed := v.NeededPushes()
	for _, push := range v.Rollout().Pushes {
		if needed[push.Number] >= fleet.NeededNow {
			needs.Required = append(needs.Required, FileOf(push.Bundle))
		} else {
			needs.Optional = append(needs.Optional, FileOf(push.Bundle))
		}
	}
	return &needs
}

// Download makes sure that this machine has a bundle's file. DownloadPieces then brings its large files.
func (s *Store) Download(ctx context.Context, request api.PrepareRequest) (err error) {
	if request.Neighbour == "" {
		err = s.Fetch(ctx, FileOf(request.Bundle), request.Voters...)
	} else {
		err = s.withNeighbour(ctx, request, func(n store.Neighbour) error {
			return s.FetchFromNeighbour(ctx, FileOf(request.Bundle), n)
		})
	}

	if err != nil {
		return fmt.Errorf("cannot download the bundle: %w", err)
	}
	return nil
}

// withNeighbour calls download with the request's neighbour.
// It opens a new session for that, because learners keep no sessions with each other.
func (s *Store) withNeighbour(
	ctx context.Context, request api.PrepareRequest, download func(store.Neighbour) error,
) error {
	dialing, cancel := context.WithTimeout(ctx, neighbourDialTimeout)
	defer cancel()
	session, err := s.node.Dial(dialing, request.Neighbour)
	if err != nil {
		// ErrNeighbour makes the leader choose another source. Do not wrap err, or a caller would mistake the
		// neighbour's refusal for a refusal by this machine.
		return fmt.Errorf("%w: %v", store.ErrNeighbour, err)
	}
	defer session.Close(nil)

	ask := func(ctx context.Context, part store.Part) ([]byte, error) {
		answer, err := transport.Call(ctx, session, wire.MethodBundlePart, encodePart(part))
		if err != nil {
			return nil, err
		}
		return decodeAnswer(part, answer)
	}
	return download(store.Neighbour{Ask: ask, IndexDigest: request.Index, Compare: request.Compare})
}

// partRequest is the request of wire.MethodBundlePart. The answer is the part's bytes.
// If Size is 0, the answer is the file's index instead, which lists the chunks that the file consists of.
type partRequest struct {
	Bundle fleet.Bundle `json:"bundle"`
	Offset int64        `json:"offset"`
	Size   int64        `json:"size"`
	// Piece means that Bundle has the digest and size of a piece. The answer is then encoded by store.Compress.
	Piece bool `json:"piece,omitempty"`
}

func encodePart(part store.Part) []byte {
	request := partRequest{Bundle: bundleOf(part.File), Offset: part.Offset, Size: part.Size, Piece: part.OfPiece}
	payload, _ := json.Marshal(request)
	return payload
}

// decodeAnswer returns the bytes of a part, from the answer of ServePart.
func decodeAnswer(part store.Part, answer []byte) ([]byte, error) {
	if part.OfPiece {
		return store.Decompress(answer, part.Size)
	}
	return answer, nil // A bundle's file is compressed already.
}

// askPart requests one part of a file from the voter whose id is source.
func (s *Store) askPart(ctx context.Context, source string, part store.Part) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, partTimeout)
	defer cancel()
	answer, err := s.node.Call(ctx, source, wire.MethodBundlePart, encodePart(part))
	if err != nil {
		return nil, err
	}
	return decodeAnswer(part, answer)
}

// ServePart answers wire.MethodBundlePart.
func (s *Store) ServePart(payload []byte) ([]byte, error) {
	r, err := wire.DecodeDocument[partRequest](payload)
	if err != nil {
		return nil, err
	}
	part := store.Part{File: FileOf(r.Bundle), Offset: r.Offset, Size: r.Size, OfPiece: r.Piece}
	if !part.OfPiece {
		return s.Serve(part)
	}

	data, err := s.Pieces.Serve(part)
	if err != nil {
		s.copier.wake.Send() // The piece may have been damaged. A voter then fetches it again.
		return nil, err
	}
	return store.Compress(data), nil
}
