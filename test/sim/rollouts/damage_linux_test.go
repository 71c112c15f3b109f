package rollouts

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/planner"
	"pace-node/test/baddisk"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// rot changes the executor's copy of the video as a failing disk does: the file's recorded stamp still fits.
// hashedLongAgo makes the executor's last hash of the file older than a day.
func (h *host) rot(hashedLongAgo bool) {
	s := h.site
	h.Stop()
	defer h.Start()

	name := filepath.Join(strconv.FormatInt(h.rootState().Good.Attempt, 10), "bundle", "video")
	s.flipBit(h.Path("bundle/" + name))
	var stat unix.Stat_t
	s.Must(unix.Stat(h.Path("bundle/"+name), &stat))

	file, err := os.Open(h.Path("bundle/large-files.json"))
	s.Must(err)
	defer file.Close()
	decoder := json.NewDecoder(file)
	decoder.UseNumber()
	var inventory map[string]any
	s.Must(decoder.Decode(&inventory))

	for _, link := range inventory["records"].(map[string]any) { // The lasting folder has a link to the video too.
		record := link.(map[string]any)
		record["stamp"].(map[string]any)["changed"] = stat.Ctim.Nano()
		if hashedLongAgo {
			record["hashed"] = 1
		}
	}
	s.WriteFile(file.Name(), string(sim.JSON(inventory)))
}

// A host fails the test if its apply finds a wrong video.
func TestRootGivesNoDamagedVideoToAScript(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		learner, video := s.hosts[1], bundletest.Random(1, signed.MaxPiece)
		s.rollOutVideo(change{name: "first", video: video})

		learner.rot(false)
		s.Soon(learner.Follows(s.leader().Machine))
		s.reapply(learner)
		s.wantRuns("first", 3)
		s.wantState(planner.UpToDate, learner)

		learner.rot(true)
		s.rollOutVideo(change{name: "second", video: video})
	})
}

func TestUnreadablePieceIsFetchedAgain(t *testing.T) {
	run(t, 2, 0, func(s *site) {
		leader := s.leader()
		s.rollOutVideo(change{name: "video", video: bundletest.Random(1, signed.MinPiece)})
		path := leader.pieces()[0]
		before, err := os.Stat(path)
		s.Must(err)

		err = baddisk.Fail(t, unix.EIO, []uint32{unix.SYS_READ, unix.SYS_PREAD64}, func() error {
			piece := fleet.Bundle{Digest: filepath.Base(path), Size: before.Size()}
			_, err := leader.API().Bundles.ServePart(partOf(piece, false))
			return err
		})
		s.Equal(err != nil, true)
		s.until(patience, func() bool {
			after, err := os.Stat(path)
			return err == nil && !os.SameFile(before, after)
		})
	})
}

func TestLackOfFileDescriptorsIsNoDamage(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		s.rollOut(v1)
		readBundle := func() error {
			_, err := api.GetSignature.Call(s.Context(), s.leader().API().AsAdmin, api.PushRef{Number: 1})
			return err
		}
		s.Equal(baddisk.Fail(t, unix.EMFILE, []uint32{unix.SYS_OPENAT}, readBundle) != nil, true)

		s.Equal(len(s.Log.Lines("event=file-damaged")), 0)
		s.wantState(planner.UpToDate, s.add())
	})
}
