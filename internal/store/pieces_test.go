package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/async"
)

// The tests use small pieces, and a disk that has room for 18 of them beside its reserve.
const (
	pieceSize = 4096
	diskSize  = 20 * pieceSize
)

// contentOf returns the content of the piece with a number.
func contentOf(number int) []byte { return randomBytes(byte(number), pieceSize) }

// bundle is a bundle with one large file, which consists of the pieces with these numbers.
type bundle struct {
	name    string
	owner   string
	numbers []int
}

// newBundle returns a bundle with the pieces from first to last.
func newBundle(first, last int) bundle {
	b := bundle{name: Identify(fmt.Append(nil, first, last)).Digest}
	for number := first; number <= last; number++ {
		b.numbers = append(b.numbers, number)
	}
	return b
}

func (b bundle) by(owner string) bundle {
	b.owner = owner
	return b
}

func (b bundle) pieces() (pieces signed.Pieces) {
	for _, number := range b.numbers {
		pieces = append(pieces, signed.PieceOf(contentOf(number)))
	}
	return pieces
}

// machine is a Pieces store on a small disk.
type machine struct {
	*Pieces
	t       *testing.T
	dir     string
	isVoter bool
	kept    []Kept // the newest first
	sources map[string]func(Part) ([]byte, error)
}

func newVoter(t *testing.T) *machine {
	m := &machine{t: t, dir: t.TempDir(), isVoter: true}
	m.restart()
	return m
}

func newLearner(t *testing.T) *machine {
	m := newVoter(t)
	m.isVoter = false
	return m
}

func (m *machine) restart() {
	files := config("")
	files.Sources = func() []string { return slices.Sorted(maps.Keys(m.sources)) }
	ask := func(_ context.Context, source string, part Part) ([]byte, error) { return m.sources[source](part) }

	m.Pieces = OpenPieces(PiecesConfig{
		Dir: m.dir, Files: NewShared(files, 0, ask), Logger: slog.New(slog.DiscardHandler),
		Kept: func() ([]Kept, bool) { return m.kept, m.isVoter },
		Space: func() (durable.DiskSpace, error) {
			return durable.DiskSpace{Size: diskSize, Free: uint64(diskSize - m.count()*pieceSize)}, nil
		},
	})
}

// count returns how many pieces are on the disk.
func (m *machine) count() int {
	names, err := fs.Glob(os.DirFS(m.dir), "??????*")
	check(m.t, err)
	return len(names)
}

func (m *machine) wantCount(want int) {
	m.t.Helper()
	if got := m.count(); got != want {
		m.t.Fatalf("the disk has %d pieces, want %d", got, want)
	}
}

// hasAll reports whether all pieces of b can be read.
func (m *machine) hasAll(b bundle) bool {
	return !slices.ContainsFunc(b.pieces(), func(piece signed.Piece) bool {
		_, err := m.Read(piece)
		return err != nil
	})
}

// expect announces a bundle, as before an upload or a download.
func (m *machine) expect(b bundle) error {
	check(m.t, m.AddList(b.name, b.owner, []signed.LargeFile{{Pieces: b.pieces()}}))
	if err := m.Use(b.name, b.owner); err != nil {
		return err
	}
	return m.MakeRoom(b.name, 0)
}

// upload sends the first count pieces of a bundle.
func (m *machine) upload(b bundle, count int) error {
	if err := m.expect(b); err != nil {
		return err
	}
	for _, number := range b.numbers[:count] {
		if err := m.Put(b.name, signed.PieceOf(contentOf(number)), contentOf(number)); err != nil {
			return err
		}
	}
	return nil
}

// push uploads a bundle, and makes it the only one of its owner that machines need.
func (m *machine) push(b bundle) error {
	if err := m.upload(b, len(b.numbers)); err != nil {
		return err
	}
	m.kept = slices.DeleteFunc(m.kept, func(k Kept) bool { return k.Bundle == b.name })
	for i := range m.kept {
		if m.kept[i].Owner == b.owner {
			m.kept[i].Required = false
		}
	}
	m.kept = slices.Insert(m.kept, 0, Kept{Bundle: b.name, Owner: b.owner, Required: true})
	return m.Prune()
}

func wantNoRoom(t *testing.T, err error) {
	t.Helper()
	if _, noRoom := errors.AsType[*durable.NoRoomError](err); !noRoom {
		t.Fatalf("got the error %v, want a lack of room", err)
	}
}

func TestOldestSparePiecesMakeRoom(t *testing.T) {
	voter := newVoter(t)
	oldest, older, current := newBundle(1, 5), newBundle(6, 10), newBundle(11, 15)
	for _, b := range []bundle{oldest, older, current} {
		check(t, voter.push(b))
	}

	// A push that cannot fit in any case costs no other push its pieces.
	wantNoRoom(t, voter.push(newBundle(21, 34)))
	voter.wantCount(15)

	check(t, voter.push(newBundle(21, 25)))
	if voter.hasAll(oldest) || !voter.hasAll(older) || !voter.hasAll(current) {
		t.Error("only the oldest push should have lost its pieces")
	}
}

func TestRunningUploadKeepsItsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := newVoter(t)
		check(t, voter.upload(newBundle(1, 12), 10))
		wantNoRoom(t, voter.push(newBundle(21, 30)))
		voter.wantCount(10)

		time.Sleep(uploadIdleAfter)
		check(t, voter.push(newBundle(21, 30)))
	})
}

func TestAbandonedUploadIsDeletedAfterADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := newVoter(t)
		check(t, voter.upload(newBundle(1, 9), 5))
		voter.restart()
		check(t, voter.push(newBundle(5, 6)))
		voter.wantCount(6)

		time.Sleep(uploadLifetime)
		check(t, voter.Prune())
		voter.wantCount(2)
	})
}

func TestLimitedKeysTogetherGetHalfOfTheRoom(t *testing.T) {
	voter := newVoter(t)
	check(t, voter.push(newBundle(1, 3)))
	check(t, voter.push(newBundle(11, 16).by("staging")))
	if err := voter.push(newBundle(21, 24).by("lab")); !api.HasCode(err, wire.CodeRefusedByRule) {
		t.Fatalf("got the error %v, want a refusal", err)
	}

	check(t, voter.push(newBundle(1, 6).by("lab"))) // The operator needs three of these pieces anyway.
	check(t, voter.push(newBundle(21, 24)))
}

func TestLimitedKeyCannotUnderstateItsPieces(t *testing.T) {
	tooMany := newBundle(1, 10).pieces()
	tiny := slices.Clone(tooMany)
	for i := range tiny {
		tiny[i].Size = 1
	}
	announce := func(pieces signed.Pieces) error {
		voter, name := newVoter(t), newBundle(1, 10).name
		check(t, voter.AddList(name, "staging", []signed.LargeFile{{Pieces: pieces}}))
		return voter.Use(name, "staging")
	}
	check(t, announce(tooMany[:9])) // control

	if announce(tiny) == nil {
		t.Error("pieces of one byte do not count with the blocks that they take")
	}
	huge := signed.Piece{Digest: tiny[0].Digest, Size: 10 * pieceSize}
	if announce(signed.Pieces{huge, tiny[0]}) == nil {
		t.Error("a second, smaller size for the same digest hides a piece")
	}
}

func TestLimitedKeyCannotCollectRoomWithIdleUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := newVoter(t)
		first, second := newBundle(1, 9).by("staging"), newBundle(11, 19).by("staging")
		check(t, voter.upload(first, 9))
		time.Sleep(uploadIdleAfter)
		check(t, voter.upload(second, 9))

		if err := voter.Use(first.name, first.owner); err == nil {
			t.Error("both uploads are running")
		}
		check(t, voter.push(newBundle(21, 29)))
	})
}

func TestLimitedKeyCannotHideTheSizeOfItsPieces(t *testing.T) {
	b := newBundle(1, 16).by("staging")
	var shrunk, alike signed.Pieces
	for i, piece := range b.pieces() {
		shrunk = append(shrunk, piece, signed.Piece{Digest: piece.Digest, Size: 1})
		alike = append(alike, signed.Piece{Digest: [32]byte{31: byte(i)}, Size: pieceSize})
	}

	for name, pieces := range map[string]signed.Pieces{"a second size": shrunk, "similar digests": alike} {
		voter := newVoter(t)
		check(t, voter.AddList(b.name, b.owner, []signed.LargeFile{{Pieces: pieces}}))
		if err := voter.Use(b.name, b.owner); !api.HasCode(err, wire.CodeRefusedByRule) {
			t.Errorf("%s: got the error %v, want a refusal", name, err)
		}
		check(t, voter.push(newBundle(1, 8).by("staging")))
	}
}

func TestLimitedKeyCannotCrowdOutAnOperatorsRollback(t *testing.T) {
	voter := newVoter(t)
	previous := newBundle(1, 4)
	check(t, voter.push(previous))
	check(t, voter.push(newBundle(5, 8)))
	for first := 11; first < 30; first += 4 {
		check(t, voter.push(newBundle(first, first+3).by("staging")))
	}
	if !voter.hasAll(previous) {
		t.Error("the operator's previous push has lost its pieces")
	}
}

func TestSparePiecesStayAwayFromTheRoomForRootsCopy(t *testing.T) {
	voter := newVoter(t)
	previous, current := newBundle(1, 7), newBundle(11, 17)
	check(t, voter.push(previous))
	check(t, voter.push(current))
	if !voter.Fits(previous.name) {
		t.Error("the previous push does not fit, although it is there")
	}

	check(t, voter.MakeRoom(current.name, current.pieces().Size()))
	if voter.Fits(previous.name) {
		t.Error("the voter would fetch the previous push again, while root copies the current one")
	}
}

func TestRestartsDoNotProlongAnAbandonedUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := newVoter(t)
		check(t, voter.upload(newBundle(1, 9), 5))
		for _, want := range []int{5, 0} {
			voter.restart()
			time.Sleep(uploadLifetime * 2 / 3)
			check(t, voter.Prune())
			voter.wantCount(want)
		}
	})
}

func TestDownloadWithoutRoomLeavesNothingBehind(t *testing.T) {
	b := newBundle(1, 8)
	voter, learner := newVoter(t), newLearner(t)
	check(t, voter.push(b))
	learner.sources = map[string]func(Part) ([]byte, error){"alder": voter.Serve, "birch": voter.Serve}
	check(t, learner.expect(b))

	learner.cfg.Space = func() (durable.DiskSpace, error) { return durable.DiskSpace{Size: diskSize}, nil }
	wantNoRoom(t, learner.Fetch(t.Context(), b.name))

	// A piece was still on its way, and now it fits.
	learner.cfg.Space = voter.cfg.Space
	_ = learner.Put(b.name, b.pieces()[0], contentOf(1))
	learner.wantCount(0)
}

func TestPipelineReportsWhyTheListIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errFull := errors.New("the disk is full")
		errs := []error{ErrNoList, nil, errFull, ErrNoList} // in the order in which the calls end
		pieces := signed.Pieces{{Size: 1}, {Size: 2}, {Size: 3}, {Size: 4}}

		err := new(Window).Pipeline(t.Context(), pieces, func(_ context.Context, piece signed.Piece) error {
			time.Sleep(time.Duration(piece.Size) * time.Second)
			return errs[piece.Size-1]
		})
		if !errors.Is(err, errFull) {
			t.Errorf("got the error %v, want %v", err, errFull)
		}
	})
}

// A new voter fetches several pushes at once, and they may all have the same video.
func TestCommonPiecesTravelOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		oldVoter, voter := newVoter(t), newVoter(t)
		check(t, oldVoter.push(newBundle(1, 6)))
		var requests atomic.Int32
		voter.sources = map[string]func(Part) ([]byte, error){"alder": func(part Part) ([]byte, error) {
			requests.Add(1)
			time.Sleep(time.Second)
			return oldVoter.Serve(part)
		}}

		bundles := []bundle{newBundle(1, 5), newBundle(1, 6)}
		for _, b := range bundles {
			check(t, voter.expect(b))
		}
		async.Parallel(bundles, len(bundles), func(_ int, b bundle) {
			err := voter.Fetch(t.Context(), b.name)
			if left, _ := voter.Left(b.name); err != nil || left != 0 {
				t.Errorf("got the error %v, and %d bytes are left", err, left)
			}
		})
		if requests.Load() != 6 {
			t.Errorf("6 pieces took %d requests", requests.Load())
		}
	})
}

func TestRestoredPiecesStayUntilTheirListIsBack(t *testing.T) {
	voter := newVoter(t)
	current := newBundle(1, 5)
	check(t, voter.push(current))
	check(t, os.RemoveAll(voter.listsDir()))
	voter.restart()

	_ = voter.Prune()
	voter.wantCount(5)
}

func TestEachVoterMayLackOtherPieces(t *testing.T) {
	b := newBundle(1, 6)
	alder, birch, learner := newVoter(t), newVoter(t), newLearner(t)
	for i, voter := range []*machine{alder, birch} {
		check(t, voter.push(b))
		for number := 1 + i; number <= 6; number += 2 {
			damage(t, voter.path(signed.PieceOf(contentOf(number))))
		}
	}

	learner.sources = map[string]func(Part) ([]byte, error){"alder": alder.Serve}
	check(t, learner.expect(b))
	if err := learner.Fetch(t.Context(), b.name); !errors.Is(err, ErrNoCopy) {
		t.Fatalf("got the error %v from one voter", err)
	}
	learner.sources["birch"] = birch.Serve
	check(t, learner.Fetch(t.Context(), b.name))
	if !learner.hasAll(b) {
		t.Error("pieces are missing")
	}
}

func TestNeighbourCannotPlantAPiece(t *testing.T) {
	b := newBundle(1, 1)
	honest := contentOf(1)
	for name, answer := range map[string][]byte{
		"honest": honest, "wrong": contentOf(2), "short": honest[1:], "long": append(slices.Clone(honest), 0),
	} {
		learner := newLearner(t)
		check(t, learner.expect(b))
		ask := func(context.Context, Part) ([]byte, error) { return answer, nil }
		err := learner.FetchFromNeighbour(t.Context(), b.name, Neighbour{Ask: ask})

		isHonest := name == "honest"
		if errors.Is(err, ErrNeighbour) == isHonest || (learner.count() == 1) != isHonest {
			t.Errorf("%s: got the error %v, and %d pieces", name, err, learner.count())
		}
	}
}

func TestDecompressStopsAtTheSizeThatWasAskedFor(t *testing.T) {
	for _, data := range [][]byte{make([]byte, signed.MaxPiece), contentOf(1)} {
		encoded := Compress(data)
		if got, err := Decompress(encoded, int64(len(data))); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%d bytes do not come back: %v", len(data), err)
		}
		if _, err := Decompress(encoded, int64(len(data))-1); err == nil {
			t.Errorf("%d bytes were accepted in place of fewer", len(data))
		}
	}
}

// Whatever a voter is sent, it keeps the pieces that machines need, and it leaves the disk's reserve free.
// In the end, it has no pieces but those of its kept pushes.
func TestRandomUploadsKeepWhatIsNeeded(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { playUploads(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func playUploads(t *testing.T, random *rand.Rand) {
	const history = 4
	voter := newVoter(t)
	bundles := map[string]bundle{}

	for range 40 {
		first := 1 + random.IntN(30)
		b := newBundle(first, first+random.IntN(8)).by([]string{"", "", "staging"}[random.IntN(3)])
		bundles[b.name] = b

		switch random.IntN(6) { // Any upload may be refused for lack of room.
		case 0, 1:
			_ = voter.push(b)
			voter.kept = voter.kept[:min(len(voter.kept), history)]
		case 2, 3:
			_ = voter.upload(b, random.IntN(len(b.numbers)))
		case 4:
			voter.restart()
		default:
			time.Sleep(uploadIdleAfter)
		}

		check(t, voter.Prune())
		for _, k := range voter.kept {
			if k.Required && !voter.hasAll(bundles[k.Bundle]) {
				t.Fatalf("the voter has lost pieces of %v", bundles[k.Bundle].numbers)
			}
		}
		if voter.count() > 18 {
			t.Fatalf("%d pieces reach into the reserve", voter.count())
		}
	}

	time.Sleep(uploadLifetime)
	check(t, voter.Prune())
	for _, k := range voter.kept {
		for _, piece := range bundles[k.Bundle].pieces() {
			_ = os.Remove(voter.path(piece)) // It may have made room, or belong to two pushes.
		}
	}
	voter.wantCount(0)
}
