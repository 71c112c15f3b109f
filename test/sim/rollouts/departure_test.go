package rollouts

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/machine/config"
	"pace-node/internal/membership/invite"
	"pace-node/internal/node/web"
	"pace-node/test/sim"
)

func TestLeaveWarnsBeforeItEmptiesAGroupOfAnEarlierStage(t *testing.T) {
	runWithServers(t, func(s *servers) {
		s.pushFolder(s.version("v1", ""), withOrder, 0)

		s.omits(s.typeOn(s.web1, config.ExitUsage, "leave"), "env=")
		s.Contains(s.typeOn(s.stage, config.ExitUsage, "leave"), "env=staging")
		s.Contains(s.typeOn(s.stage, 0, "leave", "--yes"), "env=staging")
	})
}

func TestLeaveWarnsIfItCannotAskTheLeaderAboutStages(t *testing.T) {
	runWithServers(t, func(s *servers) {
		s.pushFolder(s.version("v1", ""), withOrder, 0)
		s.db.Stop()

		s.Contains(s.typeOn(s.stage, config.ExitUsage, "leave"), "later stage")
	})
}

func TestPageWarnsBeforeItEmptiesAGroupOfAnEarlierStage(t *testing.T) {
	runWithServers(t, func(s *servers) {
		s.pushFolder(s.version("v1", ""), withOrder, 0)
		page := web.New(web.Config{
			Node: s.db.API().AsAdmin, Metrics: metrics.New(nil, nil), Logger: slog.New(slog.DiscardHandler),
			Entropy: func(b []byte) { rand.Read(b) },
		})
		ask := func(method, path, token string) string {
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, nil)
			r.Header.Set("Authorization", "Bearer "+token)
			page.ServeHTTP(w, r)
			s.Equal(w.Code, http.StatusOK)
			return w.Body.String()
		}

		var session struct{ Token string }
		ticket, _ := page.Ticket()
		s.Must(json.Unmarshal([]byte(ask("POST", "/api/session", ticket)), &session))
		s.omits(ask("GET", "/api/removal?id="+s.web1.ID(), session.Token), "env=")
		s.Contains(ask("GET", "/api/removal?id="+s.stage.ID(), session.Token), "env=staging")

		open := sim.Ask(s.db.Machine, api.CreateInvite, api.InviteRequest{Seconds: 3600, Uses: 2})
		s.Contains(ask("GET", "/api/removal?id="+s.web1.ID(), session.Token), "invite revoke "+open.ID)
	})
}

// A thief can spend an invite's last use on a new key, and join with that key after the secrets have changed.
func TestRemoveNamesAUsedUpInviteWhoseMachineHasYetToJoin(t *testing.T) {
	runWithServers(t, func(s *servers) {
		created := sim.Ask(s.db.Machine, api.CreateInvite, api.InviteRequest{Seconds: 3600, Uses: 1})
		stolen, err := invite.Parse(created.Invite)
		s.Must(err)
		thief := identity.PublicKey(ed25519.NewKeyFromSeed(make([]byte, 32)).Public().(ed25519.PublicKey))
		use := fleet.UseInvite{Hash: fleet.InviteHash(stolen.Secret[:]), ID: thief.MachineID(), Key: thief}
		_, err = s.db.API().Manager.Propose(s.Context(), fleet.NewCommand(use, "", time.Now().Unix()))
		s.Must(err)

		s.web1.Stop()
		s.stage.Stop()
		s.Contains(s.typeOn(s.db, 0, "remove", s.web1.ID(), "--yes"), "invite revoke "+created.ID)

		s.typeOn(s.db, 0, "invite", "revoke", created.ID)
		s.Equal(s.db.View().MayJoin(use.ID, use.Key, time.Now().Unix()), false)
		s.omits(s.typeOn(s.db, 0, "remove", s.stage.ID(), "--yes"), "join again")
	})
}
