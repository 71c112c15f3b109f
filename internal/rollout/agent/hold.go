package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/display"

	"pace-node/internal/fleet"
)

// A local hold is set by the machine's own administrator, and kept in a file, so it needs no voter. The machine then
// starts no attempt. The leader learns of the hold when it next asks for the machine's state.
// It then treats the machine as deferred, as if the ready script had said "not now".
//
// The other kind of hold is set on a voter, and is part of the fleet's state. This file never changes that kind.

// holdFormat is the format of Config.HoldFile.
const holdFormat durable.Format = 1

// MaxLocalHold is the longest that a machine's own administrator can hold it.
const MaxLocalHold = 30 * 24 * time.Hour

// HoldHere sets a local hold, which lasts for request.ForMS milliseconds.
// The result is incomplete while an attempt runs. pacectl then repeats its request, so the hold cannot end meanwhile.
func (s *Service) HoldHere(ctx context.Context, _ api.Sender, request api.HoldRequest) (api.Done, error) {
	if request.ForMS <= 0 || request.ForMS > MaxLocalHold.Milliseconds() {
		return api.Done{}, api.Refuse("a local hold must end within "+display.Span(MaxLocalHold),
			"Give a duration such as --for=1h.")
	}
	before := s.LocalHold()
	hold, err := request.Hold(time.Now())
	if err == nil {
		err = s.saveHold(hold)
	}
	if err == nil {
		err = s.awaitLoaded(ctx) // An attempt may have restarted this node.
	}
	if err != nil {
		return api.Done{}, err
	}

	done := api.Done{V: api.DocumentVersion, Text: "This machine is held for " + request.Span() + "."}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.progress.State == fleet.AttemptRunning {
		done.Incomplete = "an attempt is still running"
		done.Text += " An attempt has already started. It will finish, and may reboot or revert."
	}

	isSameHold := before.On && before.Login == hold.Login && before.Reason == hold.Reason
	if !isSameHold || done.Incomplete == "" {
		s.cfg.Logger.Info("This machine is held for "+request.Span(), "event", "held", "login", hold.Login,
			"reason", hold.Reason)
	}
	if self, _ := s.node.View().Member(s.node.ID()); self.Provision.ConfigDigest != "" {
		done.Text += "\nDespite a local hold, a label, a changed row, a renewal or \"apply\" still brings new values." +
			"\nTo stop that on all machines, run on a voter: sudo pacectl rollout pause"
	}
	return done, nil
}

// ReleaseHere ends the local hold. It does not end a hold that was set on a voter.
func (s *Service) ReleaseHere(context.Context, api.Sender, api.None) (api.Done, error) {
	if !s.LocalHold().On {
		text := "This machine has no local hold. To end the fleet's hold, run on a voter: sudo pacectl release " +
			display.Word(s.node.View().NameOf(s.node.ID()))
		return api.Done{V: api.DocumentVersion, Text: text}, nil
	}

	if err := s.saveHold(fleet.Hold{}); err != nil {
		return api.Done{}, err
	}
	s.cfg.Logger.Info("This machine's local hold is released", "event", "released")
	return api.Done{V: api.DocumentVersion, Text: "This machine's local hold has ended."}, nil
}

// LocalHold returns the local hold, or the zero value if there is none or its time has run out.
func (s *Service) LocalHold() fleet.Hold { return s.localHold.Load().At(time.Now().Unix()) }

// saveHold replaces the local hold, first on disk and then in memory. The lock keeps two concurrent calls from
// leaving different holds in the two places. The zero value ends the hold.
func (s *Service) saveHold(hold fleet.Hold) error {
	s.savingHold.Lock()
	defer s.savingHold.Unlock()
	defer s.cfg.Announce() // Tell the rest of this node to read LocalHold again.

	if err := s.writeHold(hold); err != nil {
		return api.Refuse("cannot save the hold: "+err.Error(), "To check the disk, run: pacectl doctor")
	}
	s.localHold.Store(&hold)
	s.cfg.Board.Clear(conditions.HoldUnreadable)
	return nil
}

// writeHold deletes the file if there is no hold. So damage to that file cannot hold a machine that was released.
func (s *Service) writeHold(hold fleet.Hold) error {
	if hold.On {
		encoded, _ := json.Marshal(hold)
		return durable.WriteFileAtomic(s.cfg.HoldFile, encoded, 0o600, nil)
	}
	if err := durable.Remove(s.cfg.HoldFile); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// loadHold holds this machine without a time limit if the file is unreadable.
// Somebody may rely on that hold, and a reboot in the middle of their work cannot be undone.
func (s *Service) loadHold() {
	var hold fleet.Hold
	if err := durable.ReadJSON(s.cfg.HoldFile, holdFormat, &hold); err != nil {
		s.cfg.Board.Raise(conditions.HoldUnreadable, fmt.Sprintf("This machine stays held, because it cannot read "+
			"%s: %v. If nobody needs that hold, release it", s.cfg.HoldFile, err))
		hold = fleet.Hold{
			On: true, Login: "pace-node",
			Reason: "its local hold is unreadable; to end it, run there: " + conditions.HoldUnreadable.Remedy,
		}
	}
	s.localHold.Store(new(hold.Shortened())) // Shortened cuts long texts, and limits an absurd end time.
}
