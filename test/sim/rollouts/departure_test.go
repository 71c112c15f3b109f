package rollouts

import (
	"crypto/rand"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"pace-node/internal/api/metrics"
	"pace-node/internal/machine/config"
	"pace-node/internal/node/web"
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
	})
}
