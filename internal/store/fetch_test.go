package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/bundle/cut"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/util/async"
)

// download returns how many bytes a learner needs for a file that a voter offers.
func download(t *testing.T, voter, learner *machine, file []byte) int {
	t.Helper()
	b := voter.offer(file)
	learner.received.Store(0)
	opened, err := learner.OpenFile(t.Context(), b)
	check(t, err)
	if stored, err := io.ReadAll(opened.Reader()); err != nil || !bytes.Equal(stored, file) {
		t.Fatalf("the stored file differs: %v", err)
	}
	return int(learner.received.Load())
}

func TestOnlyChangedPiecesAreDownloaded(t *testing.T) {
	const half = 2 << 20 // for two levels of lists
	voter := newVoter(t)
	learner := newLearner(t, voter)
	version := func(start, middle string) []byte {
		return slices.Concat([]byte(start), randomBytes(1, half), []byte(middle), randomBytes(2, half))
	}
	download(t, voter, learner, version("one", ""))
	if got := download(t, voter, learner, version("one, two", "new")); got > 3*cut.Small.Max {
		t.Errorf("two small changes took %d bytes", got)
	}

	// What the disk has damaged since is fetched again.
	check(t, learner.eachStored(func(piece signed.Piece) { damage(t, learner.path(piece)) }))
	if got := download(t, voter, learner, version("three", "new")); got < 2*half {
		t.Errorf("after the damage, the download took only %d bytes", got)
	}
}

func TestDownloadResumesAfterEachDropAndRestart(t *testing.T) {
	voter := newVoter(t)
	learner := newLearner(t)
	b := voter.offer(randomBytes(1, 10*PartSize))
	var dropAt int64
	learner.sources["alder"] = func(part Part) ([]byte, error) {
		if learner.received.Load() > dropAt {
			return nil, errors.New("connection reset")
		}
		return voter.Serve(part)
	}

	for tries := 1; ; tries++ {
		dropAt = learner.received.Load() + 3*PartSize
		learner.restart()
		if learner.fetch(b) == nil {
			break
		}
		if tries == 6 {
			t.Fatalf("not done after %d bytes of %d", learner.received.Load(), b.Size)
		}
	}
	if learner.Left(b) != 0 {
		t.Error("the file is incomplete")
	}
}

// A voter does not verify what it sends. The receiver must notice damage, and tell the voter.
func TestWrongPieceIsNeverStored(t *testing.T) {
	voter := newVoter(t)
	learner := newLearner(t, voter)
	file := randomBytes(1, 1000)
	b := voter.offer(file)

	damage(t, voter.path(signed.PieceOf(file)))
	if err := learner.fetch(b); !errors.Is(err, ErrNoCopy) || learner.keepIfPresent(signed.PieceOf(file)) {
		t.Fatalf("the wrong file was accepted: %v", err)
	}
	if _, err := voter.Serve(Part{Piece: signed.PieceOf(file), Size: 1}); err == nil || voter.Left(b) == 0 {
		t.Error("the voter still serves the damaged file")
	}
	download(t, voter, learner, file) // A good copy overwrites it.
}

func TestOnlyTheDamagedPieceIsFetchedAgain(t *testing.T) {
	voter := newVoter(t)
	learner := newLearner(t, voter)
	file := randomBytes(1, 4*PartSize)
	download(t, voter, learner, file)

	contents, err := ReadContents(learner.dir, Cut(file).Bundle)
	check(t, err)
	for _, piece := range []signed.Piece{contents.Lists[0], contents.File[5]} {
		damage(t, learner.path(piece))
		if got := download(t, voter, learner, file); got != int(piece.Size) {
			t.Errorf("one bit took %d bytes", got)
		}
	}
}

// A learner does not sync. After a power cut and a promotion, its pieces count only once they are verified.
func TestVoterCountsOnlyVerifiedPieces(t *testing.T) {
	b := newBundle(1, 4)
	alder := newVoter(t)
	check(t, alder.push(b))
	birch := newLearner(t, alder)
	check(t, birch.fetch(b.Bundle))

	for _, forget := range []func(){birch.restart, func() { birch.MarkUnverified() }} {
		damage(t, birch.path(b.pieces()[2]))
		birch.isVoter = true
		forget()
		if birch.Left(b.Bundle) == 0 {
			t.Error("pieces count that nobody has read")
		}

		birch.received.Store(0)
		check(t, birch.fetch(b.Bundle))
		if !birch.hasAll(b) || birch.received.Load() != pieceLength {
			t.Errorf("the repair took %d bytes", birch.received.Load())
		}
	}
}

// A virus scanner may delete a piece as soon as it is there.
func TestDownloadEndsIfTheDiskKeepsLosingAPiece(t *testing.T) {
	b := newBundle(1, 1)
	voter := newVoter(t)
	check(t, voter.push(b))
	root, err := Root(b.Bundle)
	check(t, err)

	for _, lost := range []signed.Piece{root, b.pieces()[0]} {
		learner := newLearner(t, voter)
		learner.cfg.IsVoter = func() bool { // The store asks this before it looks for pieces.
			if learner.received.Load() > 10*int64(lost.Size) {
				t.Error("the piece was downloaded ten times")
				return false
			}
			_ = os.Remove(learner.path(lost))
			return false
		}
		if err := learner.fetch(b.Bundle); !IsDiskError(err) {
			t.Errorf("got the error %v, want one about the disk", err)
		}
	}
}

func TestDigestHasOneSpelling(t *testing.T) {
	if digest := Digest(nil); !terms.ValidDigest(digest) || terms.ValidDigest(strings.ToUpper(digest)) {
		t.Error("only the lowercase digest must be valid")
	}
}

// A hacked leader can forge a state in which every machine needs another file, and order ever more downloads.
func TestForgedStateCannotFillTheDisk(t *testing.T) {
	const last = 3 * maxKept
	voter := newVoter(t)
	var all []fleet.Bundle
	for i := range byte(last + 1) {
		b := bundle{Tree: Cut([]byte{i})}
		all = append(all, b.Bundle)
		voter.kept = append(voter.kept, Kept{Bundle: b.Bundle})
		check(t, voter.expect(b))
	}

	if stored := voter.measure().bytes; stored > maxKept+maxUploads {
		t.Errorf("%d files are stored", stored)
	}
	for _, i := range []int{0, 1, 2, last} {
		if voter.Left(all[i]) != 0 {
			t.Errorf("control: file %d was deleted", i)
		}
	}
}

// A list comes from another machine. One that passes must cover the file exactly, in a limited number of pieces.
func FuzzList(f *testing.F) {
	f.Add(signed.Pieces{{Size: 9000}, {Size: 1}}.Encode(), int64(9001))
	f.Add(slices.Repeat(signed.Pieces{{Size: 100}}, 100).Encode(), int64(10_000))
	f.Add(signed.Pieces{{Size: 36}}.Encode(), int64(1<<20)) // It names a list, again and again.

	f.Fuzz(func(t *testing.T, list []byte, size int64) {
		b := fleet.Bundle{Digest: Digest(list), Size: size, ListSize: int64(len(list))}
		contents, err := walk(b, func(signed.Piece) ([]byte, error) { return list, nil })
		if err == nil && (contents.File.Size() != size || int64(len(contents.File)) > size/int64(cut.Small.Min)+1) {
			t.Errorf("%d pieces with %d bytes pass for %d bytes", len(contents.File), contents.File.Size(), size)
		}
	})
}

func TestNeighbourCannotPlantAPiece(t *testing.T) {
	b := newBundle(1, 1)
	voter := newVoter(t)
	check(t, voter.push(b))
	listed := voter.offer(randomBytes(1, PartSize))
	list, err := Root(listed)
	check(t, err)

	for name, change := range map[string]func([]byte) []byte{
		"honest": func(data []byte) []byte { return data },
		"wrong":  func(data []byte) []byte { return make([]byte, len(data)) },
		"short":  func(data []byte) []byte { return data[1:] },
		"long":   func(data []byte) []byte { return append(data, 0) },
	} {
		for wanted, target := range map[fleet.Bundle]signed.Piece{b.Bundle: b.pieces()[0], listed: list} {
			learner := newLearner(t)
			ask := func(_ context.Context, part Part) ([]byte, error) {
				data, err := voter.Serve(part)
				if part.Piece == target {
					data = change(data)
				}
				return data, err
			}
			err := learner.Fetch(t.Context(), wanted, learner.Neighbour(ask, false), 0)

			isHonest := name == "honest"
			if errors.Is(err, ErrNeighbour) == isHonest || learner.keepIfPresent(target) != isHonest {
				t.Errorf("%s: got the error %v", name, err)
			}
		}
	}
}

func TestUploadsOfTwoSendersDoNotDisturbEachOther(t *testing.T) {
	for otherSender, survives := range map[string]bool{"thief": true, "": false} { // The same sender is the control.
		voter := newVoter(t)
		mine := bundle{Tree: Cut(randomBytes(1, PartSize/2))}
		check(t, voter.expect(mine))
		for i := range byte(maxUploads) {
			check(t, voter.expect(bundle{Tree: Cut([]byte{i}), owner: otherSender}))
		}
		if got := voter.Left(mine.Bundle) == 0; got != survives {
			t.Errorf("beside the sender %q, the upload survives: %v", otherSender, got)
		}
	}
}

func TestPipelineReportsWhyTheBundleIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errFull := errors.New("the disk is full")
		errs := []error{ErrInterrupted, nil, errFull, ErrInterrupted} // in the order in which the calls end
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
		voter.sources = map[string]func(Part) ([]byte, error){"alder": func(part Part) ([]byte, error) {
			time.Sleep(time.Second)
			return oldVoter.Serve(part)
		}}

		bundles := []bundle{newBundle(1, 5), newBundle(1, 6)}
		for _, b := range bundles {
			check(t, voter.expect(b))
		}
		var failed atomic.Bool
		async.Parallel(bundles, len(bundles), func(_ int, b bundle) {
			if voter.fetch(b.Bundle) != nil || voter.Left(b.Bundle) != 0 {
				failed.Store(true)
			}
		})
		if failed.Load() || voter.received.Load() != 6*pieceLength {
			t.Errorf("6 pieces took %d bytes; failed: %v", voter.received.Load(), failed.Load())
		}
	})
}

func TestEachVoterMayLackOtherPieces(t *testing.T) {
	b := newBundle(1, 6)
	alder, birch := newVoter(t), newVoter(t)
	for i, voter := range []*machine{alder, birch} {
		check(t, voter.push(b))
		for ; i < 6; i += 2 {
			damage(t, voter.path(b.pieces()[i]))
		}
	}

	learner := newLearner(t, alder)
	if err := learner.fetch(b.Bundle); !errors.Is(err, ErrNoCopy) {
		t.Fatalf("got the error %v from one voter", err)
	}
	learner.sources["birch"] = birch.Serve
	check(t, learner.fetch(b.Bundle))
	if !learner.hasAll(b) {
		t.Error("pieces are missing")
	}
}

func TestPiecesStayUntilTheirListIsBack(t *testing.T) {
	voter := newVoter(t)
	current := newBundle(1, 5)
	check(t, voter.push(current))
	root, err := Root(current.Bundle)
	check(t, err)

	// A restore brings no markers.
	check(t, os.Remove(voter.markerOf(current.Bundle)))
	for _, harm := range []func(){func() {}, func() { damage(t, voter.path(root)) }} {
		harm()
		voter.restart()
		voter.hasOrphans = true
		_ = voter.Prune()
		voter.wantCount(5)
	}
}

// A new push has other lists, so it repairs none. And a laptop in a drawer may have the old push for months.
func TestDamagedListStopsTheCleanupOnlyForADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := newVoter(t)
		ofLaptop := newBundle(1, 2).by("laptops")
		check(t, voter.push(ofLaptop))
		check(t, voter.push(newBundle(3, 10)))
		check(t, voter.push(newBundle(11, 12)))
		root, err := Root(ofLaptop.Bundle)
		check(t, err)
		damage(t, voter.path(root))
		voter.restart()
		voter.Left(ofLaptop.Bundle)

		next := newBundle(13, 20) // It fits only in place of a spare push.
		wantNoRoom(t, voter.push(next))
		time.Sleep(listPatience)
		check(t, voter.push(next))
	})
}

func TestDecodeStopsAtTheSizeThatWasAskedFor(t *testing.T) {
	for _, data := range [][]byte{make([]byte, signed.MaxPiece), contentOf(1)} {
		encoded := Compress(data)
		if got, err := Decode(encoded, int64(len(data))); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%d bytes do not come back: %v", len(data), err)
		}
		if _, err := Decode(encoded, int64(len(data))-1); err == nil {
			t.Errorf("%d bytes were accepted in place of fewer", len(data))
		}
	}
}
