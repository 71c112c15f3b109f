package rollouts

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/planner"
	"pace-node/internal/store"
	"pace-node/internal/util/async"
	"pace-node/test/bundletest"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

// videoSize is about a dozen pieces. Slow links make it take as long as gigabytes do on a real network.
const videoSize = 3_000_000

func withVideo(name string, seed byte) change {
	return change{name: name, video: bundletest.Random(seed, videoSize)}
}

// uploader is a workstation that pushes a change with a video. Each piece takes a second on its uplink.
type uploader struct {
	*site
	sent   atomic.Int64               // the bytes of the pieces that a leader has accepted
	node   atomic.Pointer[api.Caller] // the leader, as of the latest call of findLeader
	uplink chan struct{}              // has an element while a piece travels

	kill   context.CancelFunc
	result chan error
}

// startUpload begins a push in the background.
func (s *site) startUpload(c change, only ...string) *uploader {
	s.serial = signed.NextSerial(time.Now(), s.serial)
	push := s.key.Push(s.T, s.leader().FleetID(), s.serial, only, s.files(c))
	push.Policy = s.policy

	ctx, kill := context.WithCancel(s.Context())
	s.Cleanup(kill)
	u := &uploader{site: s, kill: kill, result: make(chan error, 1), uplink: make(chan struct{}, 1)}
	u.findLeader()
	go func() { u.result <- push.Send(ctx, u.send) }()
	return u
}

func (u *uploader) findLeader() {
	leader := u.leader()
	if leader.Running() {
		u.node.Store(new(api.Caller(leader.API().AsAdmin)))
	} else {
		u.node.Store(new(api.Caller(switchedOff)))
	}
}

func (u *uploader) send(ctx context.Context, request api.Request) ([]byte, error) {
	isPiece := deliversPiece(request)
	if isPiece {
		u.uplink <- struct{}{}
		arrived := async.Sleep(ctx, time.Second)
		<-u.uplink
		if !arrived {
			return nil, ctx.Err()
		}
	}

	// Like pacectl, follow a change of leader.
	answer, err := (*u.node.Load())(ctx, request)
	for api.HasCode(err, wire.CodeNotLeader) && async.Sleep(ctx, time.Second) {
		answer, err = (*u.node.Load())(ctx, request)
	}
	if isPiece && err == nil {
		u.sent.Add(int64(len(request.Payload)))
	}
	return answer, err
}

// deliversPiece reports whether a request of an upload only carries a piece that the leader has asked for.
func deliversPiece(request api.Request) bool {
	document, _ := api.SplitPayload(request.Payload)
	return request.Name == api.Push.Name() && bytes.Contains(document, []byte(`"more":true`))
}

// awaitPart waits until that part of the video has arrived.
func (u *uploader) awaitPart(part float64) {
	u.Helper()
	u.until(patience, func() bool { return u.copiesSent() >= part })
}

func (u *uploader) copiesSent() float64 { return float64(u.sent.Load()) / videoSize }

// awaitEnd returns the upload's error.
func (u *uploader) awaitEnd() error {
	u.Helper()
	u.until(patience, func() bool {
		u.findLeader()
		return len(u.result) > 0
	})
	return <-u.result
}

// pushVideo pushes a change with a video, and returns how many copies of it the workstation has sent.
func (s *site) pushVideo(c change, only ...string) float64 {
	s.Helper()
	u := s.startUpload(c, only...)
	s.Must(u.awaitEnd())
	return u.copiesSent()
}

func (s *site) rollOutVideo(c change) (copiesSent float64) {
	s.Helper()
	copiesSent = s.pushVideo(c)
	s.wantProgress(planner.Done)
	s.wantState(planner.UpToDate, s.hosts...)
	return copiesSent
}

func (s *site) wantAtMost(what string, copies, most float64) {
	s.Helper()
	s.Logf("%s: %.2f copies", what, copies)
	if copies > most {
		s.Errorf("%s: %.2f copies, want at most %.2f", what, copies, most)
	}
}

// allPieces returns the paths of h's pieces.
func (h *host) allPieces() []string {
	paths, _ := filepath.Glob(filepath.Join(h.Path(statedir.PiecesDir), strings.Repeat("?", 64)))
	return paths
}

// pieces returns the paths of the pieces of h's large files, if each bundle's file is a single piece.
func (h *host) pieces() []string {
	return slices.DeleteFunc(h.allPieces(), func(path string) bool {
		file, err := os.Open(path)
		if err != nil {
			return true
		}
		defer file.Close()
		_, err = signed.ReadHeader(io.LimitReader(bufio.NewReader(file), 2000))
		return err == nil
	})
}

// storedCopies returns how many videos h's pieces amount to.
func (h *host) storedCopies() float64 {
	var size int64
	for _, path := range h.pieces() {
		if info, err := os.Stat(path); err == nil {
			size += info.Size()
		}
	}
	return float64(size) / videoSize
}

func (b *branch) copiesCarried() float64 { return float64(b.link.Carried()) / videoSize }

func TestVideoCrossesALinkOnceAndAChangeCostsLittle_Race(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		b := s.addBranch(4)
		b.setSpeed(videoSize / 30)
		first := withVideo("first", 1)
		s.rollOutVideo(first)
		s.wantAtMost("the link", b.copiesCarried(), 1.3)

		before := b.copiesCarried()
		s.wantAtMost("the upload of a new script", s.rollOutVideo(change{name: "script", video: first.video}), 0)
		s.wantAtMost("the link", b.copiesCarried()-before, 0.05)

		before = b.copiesCarried()
		edited := change{name: "edited", video: first.video[:1000] + "thirteen more" + first.video[1000:]}
		s.wantAtMost("the upload of an insertion", s.rollOutVideo(edited), 0.2)
		s.wantAtMost("the link", b.copiesCarried()-before, 0.25)
	})
}

// The executor copies the video before the attempt, which is what brings the label that selects the machine.
func TestNewLabelBringsAVideo(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		kiosk, birch := s.addWith("role", "kiosk"), s.addWith("role", "web")
		s.pushVideo(change{name: "video", video: bundletest.Random(1, signed.MaxPiece)}, "role=kiosk")
		s.wantRole(kiosk, "kiosk")

		s.assign(birch, "kiosk")
		s.wantRuns("video", 2)
		s.wantRole(birch, "kiosk")
	})
}

func TestHotfixGoesOutDuringALongUpload(t *testing.T) {
	run(t, 3, 1, func(s *site) {
		video := withVideo("video", 1)
		u := s.startUpload(video)
		u.awaitPart(0.2)

		hotfix := s.sign(change{name: "hotfix"})
		s.Must(s.upload(hotfix))
		s.Equal(u.copiesSent() < 0.5, true)

		// The video's push would undo the hotfix, so it changes nothing. But its pieces stay.
		s.Equal(u.awaitEnd() != nil, true)
		s.wantProgress(planner.Done)
		s.wantInstalled("hotfix", s.hosts...)
		s.wantAtMost("the second upload", s.rollOutVideo(video), 0)
	})
}

func TestUploadContinues(t *testing.T) {
	for name, interrupt := range map[string]func(*site, *uploader) (killed bool){
		"after the workstation was killed": func(_ *site, u *uploader) bool {
			u.kill()
			return true
		},
		"after a power cut at the leader": func(s *site, _ *uploader) bool {
			s.leader().cutPower()
			return false
		},
		"after a power cut at all voters": func(s *site, _ *uploader) bool {
			for _, h := range s.hosts {
				h.cutPower()
				h.powerOn()
			}
			return false
		},
		"after a handover": func(s *site, _ *uploader) bool {
			s.leader().HandOver(s.hosts[1].Machine)
			return false
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 3, 0, func(s *site) {
				video := withVideo("video", 1)
				u := s.startUpload(video)
				u.awaitPart(0.8)

				var sentAgain float64
				if interrupt(s, u) { // the upload was killed
					s.Equal(u.awaitEnd() != nil, true)
					sentAgain = s.pushVideo(video)
				} else {
					s.Must(u.awaitEnd())
				}
				s.wantAtMost("the upload", u.copiesSent()+sentAgain, 1.5)

				for _, h := range s.hosts {
					if !h.Running() {
						h.powerOn()
					}
				}
				s.wantState(planner.UpToDate, s.hosts...)
			})
		})
	}
}

func TestPushIsCommittedOnlyWhenMostVotersHaveTheVideo(t *testing.T) {
	run(t, 3, 1, func(s *site) {
		// The links between the voters are so slow that a careless copy would delay the leader's heartbeats.
		leader := s.leader()
		links := map[netip.Addr]*netsim.Link{}
		for _, voter := range s.hosts[1:3] {
			links[voter.Addr] = &netsim.Link{BytesPerSecond: 100_000}
		}
		s.TCP.Route(func(_, to netip.Addr) *netsim.Link { return links[to] })
		terms := len(s.Log.Lines("event=leading"))

		video := withVideo("video", 1)
		video.padding = largeSize // The bundle's file must be copied as carefully.
		s.pushVideo(video)
		s.Equal(len(s.Log.Lines("event=leading")), terms)
		leader.Crash()
		s.wantState(planner.UpToDate, s.hosts[3])
	})
}

func TestDownloadContinuesAfterAPowerCut(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		b := s.addBranch(1)
		b.setSpeed(videoSize / 30)
		learner := b.learners[0]
		s.pushVideo(withVideo("video", 1))
		s.until(patience, func() bool { return learner.storedCopies() > 0.6 })

		// The disk also damages one piece, and loses the end of another.
		learner.cutPower()
		pieces := learner.pieces()
		data, err := os.ReadFile(pieces[0])
		s.Must(err)
		s.WriteFile(pieces[0], strings.Repeat("x", len(data)))
		s.Must(os.Truncate(pieces[1], 1))
		learner.powerOn()

		s.wantState(planner.UpToDate, s.hosts...)
		s.wantAtMost("the link", b.copiesCarried(), 1.5)
	})
}

func TestDownloadOfAVideoContinuesUnderANewLeader_Race(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		b := s.addBranch(1)
		b.setSpeed(videoSize / 30)
		learner, first := b.learners[0], s.leader()
		s.pushVideo(withVideo("video", 1))
		s.until(patience, func() bool { return learner.storedCopies() > 0.6 })

		first.Crash()
		s.Equal(learner.storedCopies() < 1, true)
		s.wantState(planner.UpToDate, learner)
		s.wantAtMost("the link", b.copiesCarried(), 1.3)
	})
}

func TestFullDiskBlocksOnlyItsMachine(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		b := s.addBranch(3)
		b.setSpeed(videoSize / 10)
		s.pushVideo(withVideo("video", 1))

		// The disk fills up during the download.
		hasBegun := func(h *host) bool { return len(h.pieces()) > 0 }
		s.until(patience, func() bool { return slices.ContainsFunc(b.learners, hasBegun) })
		full := b.learners[slices.IndexFunc(b.learners, hasBegun)]
		full.BreakDisk(sim.DiskFault{"space"})

		s.Contains(s.wantState(planner.Blocked, full), " MB ")
		others := slices.DeleteFunc(slices.Clone(s.hosts), func(h *host) bool { return h == full })
		s.wantState(planner.UpToDate, others...)
		s.Equal(len(full.pieces()), 0)

		full.FixDisk()
		s.wantState(planner.UpToDate, full)
	})
}

func TestVotersWithoutRoom(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		video := withVideo("video", 1)
		first, second, third := s.hosts[0], s.hosts[1], s.hosts[2]
		first.BreakDisk(sim.DiskFault{"space"})
		second.BreakDisk(sim.DiskFault{"space"})

		// Without room on a majority, the push is refused before a piece is sent.
		u := s.startUpload(video)
		s.Refused(u.awaitEnd(), " MB ")
		s.Equal(u.sent.Load(), 0)

		// The leader alone blocks nothing, because another voter takes over.
		second.FixDisk()
		s.pushVideo(video)
		s.wantState(planner.UpToDate, second, third)
		s.wantState(planner.Blocked, first)
		first.FixDisk()
		s.wantState(planner.UpToDate, first)
	})
}

func TestOnlyVoterWithoutRoomRefusesThePush(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		s.leader().BreakDisk(sim.DiskFault{"space"})
		s.Equal(s.Refused(s.startUpload(withVideo("video", 1)).awaitEnd(), " MB "), wire.CodeRefusedByRule)
	})
}

func TestPiecesThatNoKeptPushNeedsAreDeleted(t *testing.T) {
	run(t, 2, 1, func(s *site) {
		voters, learner := s.hosts[:2], s.hosts[2]
		s.rollOutVideo(withVideo("first", 1))
		s.rollOutVideo(withVideo("second", 2))
		s.rollOutVideo(withVideo("third", 3))
		s.Equal(learner.storedCopies() <= 2, true) // The earlier one stays only while half of the disk is free.
		s.Equal(voters[1].storedCopies(), 3)

		s.wantExit(s.startRollback(), 0)
		s.wantInstalled("second", s.hosts...)

		for i := range fleet.MaxHistory + 1 {
			s.rollOut(change{name: fmt.Sprint("small ", i)})
		}
		for _, h := range s.hosts {
			s.until(patience, func() bool { return len(h.pieces()) == 0 })
			s.Equal(diskUse(h) < videoSize, true) // This includes the executor's copies.
		}
	})
}

// diskUse returns the bytes of all that h has stored for bundles.
func diskUse(h *host) (size int) {
	for name, content := range h.Disk() {
		if !strings.HasPrefix(name, statedir.ConsensusDir) {
			size += len(content)
		}
	}
	return size
}

func TestRollbackNeedsOneVoterWithTheVideo_Race(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		deletePieces := func(hosts ...*host) {
			for _, h := range hosts {
				for _, path := range h.pieces() {
					s.Must(os.Remove(path))
				}
			}
		}
		s.rollOutVideo(withVideo("video", 1))
		s.rollOut(change{name: "small"})
		deletePieces(s.hosts[:2]...)
		s.wantExit(s.startRollback(), 0)
		s.wantInstalled("video", s.hosts...)

		s.rollOut(change{name: "smaller"})
		deletePieces(s.hosts...)
		newest := s.leader().View().Rollout().Newest().Number
		s.Contains(s.wantExit(s.startRollback(), 4), "large files")
		s.Equal(s.leader().View().Rollout().Newest().Number, newest)
	})
}

// offer sends the first request of an upload, and returns the leader's answer.
func (s *site) offer(file []byte) api.WantedPieces {
	s.Helper()
	return sim.Ask(s.leader().Machine, api.Push, s.firstRequest(file))
}

// firstRequest returns the request that starts an upload. It has the root, which is all of a small bundle.
func (s *site) firstRequest(file []byte) api.PushRequest {
	header, err := signed.ReadHeader(bytes.NewReader(file))
	s.Must(err)
	tree := store.Cut(file)
	root, err := store.Root(tree.Bundle)
	s.Must(err)
	piece := store.Encode(tree.Pieces[root])
	return api.PushRequest{Bundle: tree.Bundle, Piece: piece, Header: header.Raw, Policy: s.policy}
}

func TestLeaderTakesOnlyThePiecesThatItHasAskedFor(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		leader := s.leader()
		push := s.key.Push(s.T, leader.FleetID(), time.Now().Unix(), nil, s.files(withVideo("video", 1)))
		wanted := s.offer(push.File)
		pieces, err := signed.DecodePieces(wanted.Pieces)
		s.Must(err)
		data, err := push.ReadPiece(pieces[0])
		s.Must(err)

		put := func(send api.Caller, data []byte) error {
			request := api.PushRequest{Bundle: store.Cut(push.File).Bundle, Piece: store.Compress(data), More: true}
			_, err := api.Push.Call(s.Context(), send, request)
			return err
		}
		s.Refused(put(leader.API().AsAdmin, data[1:]))
		s.Refused(put(leader.API().AsAdmin, make([]byte, 20*signed.MaxPiece)))
		s.Refused(put(leader.limitedLogin, data))
		s.Equal(len(leader.pieces()), 0)

		s.Must(put(leader.API().AsAdmin, data))
		s.Equal(len(leader.pieces()), 1)
	})
}
