package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/system/durable"
)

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

// The first push is chosen to make room, but loses nothing, because the third one has the same files.
func TestPushThatIsNeededAgainKeepsItsPieces(t *testing.T) {
	voter := newVoter(t)
	first := newBundle(1, 4)
	for _, b := range []bundle{first, newBundle(11, 18), newBundle(1, 5), newBundle(21, 28)} {
		check(t, voter.push(b))
	}

	voter.kept = []Kept{voter.kept[0], {Bundle: first.Bundle, Required: true}}
	check(t, voter.Prune())
	if !voter.hasAll(first) {
		t.Error("the voter has deleted pieces that machines need")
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

	check(t, voter.push(newBundle(1, 5).by("lab"))) // The operator needs three of these pieces anyway.
	check(t, voter.push(newBundle(21, 24)))
}

func TestLimitedKeyCannotUnderstateItsPieces(t *testing.T) {
	tooMany := newBundle(1, 10).pieces()
	tiny := slices.Clone(tooMany)
	for i := range tiny {
		tiny[i].Size = 1
	}
	announce := func(pieces signed.Pieces) error { return newVoter(t).expect(bundleListing(pieces).by("staging")) }
	check(t, announce(tooMany[:8])) // control

	if announce(tiny) == nil {
		t.Error("pieces of one byte do not count with their cost")
	}
	huge := signed.Piece{Digest: tiny[0].Digest, Size: signed.MaxPiece}
	if announce(signed.Pieces{huge, tiny[0]}) == nil {
		t.Error("a second, smaller size for the same digest hides a piece")
	}
}

func TestLimitedKeyCannotCollectRoomWithIdleUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := newVoter(t)
		first, second := newBundle(1, 8).by("staging"), newBundle(11, 18).by("staging")
		check(t, voter.upload(first, 8))
		time.Sleep(uploadIdleAfter)
		check(t, voter.upload(second, 8))

		root, err := Root(first.Bundle)
		check(t, err)
		if voter.Receive(first.Bundle, Encode(first.Pieces[root])) == nil || voter.expect(first) == nil {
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
		alike = append(alike, signed.Piece{Digest: [32]byte{31: byte(i)}, Size: pieceLength})
	}

	for name, pieces := range map[string]signed.Pieces{"a second size": shrunk, "similar digests": alike} {
		voter := newVoter(t)
		if err := voter.expect(bundleListing(pieces).by(b.owner)); !api.HasCode(err, wire.CodeRefusedByRule) {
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
		check(t, voter.push(newBundle(first, first+2).by("staging")))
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
	check(t, voter.fetch(previous.Bundle)) // control

	_, err := voter.MakeRoom(current.Bundle, current.pieces().Size())
	check(t, err)
	if !errors.Is(voter.fetch(previous.Bundle), errNoSpareRoom) {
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
	voter := newVoter(t)
	check(t, voter.push(b))
	learner := newLearner(t, voter, voter)
	check(t, learner.upload(b, 2))

	learner.cfg.Space = func() (durable.DiskSpace, error) { return durable.DiskSpace{Size: diskSize}, nil }
	wantNoRoom(t, learner.fetch(b.Bundle))

	// A piece was still on its way, and now it fits.
	learner.cfg.Space = voter.cfg.Space
	_ = learner.Put(b.Bundle, b.pieces()[0], contentOf(1))
	learner.wantCount(0)
}

func TestLearnerKeepsOneEarlierVersionWhileHalfOfTheDiskIsFree(t *testing.T) {
	voter := newVoter(t)
	learner := newLearner(t, voter)
	download := func(b bundle) {
		check(t, voter.push(b))
		check(t, learner.fetch(b.Bundle))
		check(t, learner.KeepLatest(b.Bundle))
	}
	download(newBundle(1, 2))
	download(newBundle(3, 5))
	download(newBundle(6, 9))
	learner.wantCount(3 + 4)

	learner.cfg.Space = func() (durable.DiskSpace, error) { return durable.DiskSpace{Size: 100, Free: 49}, nil }
	check(t, learner.Prune())
	learner.wantCount(4)
}

// A kiosk restarts each night, and gets a new video each week.
func TestLearnerRemembersTheOrderOfItsVersionsAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := newVoter(t)
		learner := newLearner(t, voter)
		for week := 1; week <= 8; week++ {
			b := newBundle(week, week)
			check(t, voter.push(b))
			check(t, learner.fetch(b.Bundle))
			check(t, learner.KeepLatest(b.Bundle))
			if week > 1 && !learner.hasAll(newBundle(week-1, week-1)) {
				t.Fatalf("in week %d, the previous version is gone", week)
			}
			time.Sleep(7 * 24 * time.Hour)
			learner.restart()
		}
	})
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
	bundles := map[fleet.Bundle]bundle{}

	for range 40 {
		first := 1 + random.IntN(30)
		b := newBundle(first, first+random.IntN(8)).by([]string{"", "", "staging"}[random.IntN(3)])
		bundles[b.Bundle] = b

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

func TestTinyPiecesCannotUseUpTheInodes(t *testing.T) {
	const disk = 100 << 20 // for 1,440 pieces beside its reserve
	voter := newVoter(t)
	voter.cfg.Space = func() (durable.DiskSpace, error) { return durable.DiskSpace{Size: disk, Free: disk}, nil }
	upload := func(first, count int) error {
		contentOf := func(i int) []byte { return fmt.Appendf(nil, "%04d", first+i) }
		pieces := make(signed.Pieces, count)
		for i := range pieces {
			pieces[i] = signed.PieceOf(contentOf(i))
		}
		b := bundleListing(pieces).by("staging")
		if err := voter.expect(b); err != nil {
			return err
		}
		for i, piece := range pieces {
			check(t, voter.Put(b.Bundle, piece, contentOf(i)))
		}
		voter.EndUpload(b.Bundle)
		return nil
	}
	voter.isVoter = false // This saves the syncs.

	if upload(0, 5000) == nil {
		t.Error("5,000 pieces are accepted on a disk of 100 MiB")
	}

	// Each of these fits, but they must make room for each other.
	for first := 0; first < 2400; first += 600 {
		check(t, upload(first, 600))
	}
	if pieces := voter.measure().cost / minCost; pieces > 1440 {
		t.Errorf("the disk has %d pieces", pieces)
	}
}
