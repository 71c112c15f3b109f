package server

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pace-node/internal/format/wire"
)

// Each request has an invalid body, so only a peer that is allowed to send it gets the error "malformed".
func TestEveryMethodByEveryPeer(t *testing.T) {
	const (
		yes, no              = wire.CodeMalformed, wire.CodeRefusedByRule
		join, revoked, retry = wire.CodeNotMember, wire.CodeRevoked, wire.CodeRosterNotApplied
	)
	peers := []struct {
		name string
		node fakeNode
	}{
		{"non-member", fakeNode{}},
		{"removed", fakeNode{denied: wire.NewError(revoked, "17", "")}},
		{"learner", fakeNode{access: wire.AccessMember}},
		{"voter", fakeNode{access: wire.AccessVoter}},
		{"socket", fakeNode{}},
	}
	want := map[string][5]wire.ErrorCode{}
	for methods, codes := range map[string][5]wire.ErrorCode{
		"Hello Redeem FleetSummary RecoveryInfo": {yes, yes, yes, yes, yes},
		"Enroll":                                 {yes, yes, yes, yes, no},
		"MemberOp":                               {join, revoked, yes, yes, yes},
		"Follow Announce BundlePart":             {join, revoked, yes, yes, no},
		"LocalOp SSH":                            {join, revoked, no, no, yes},
		"AdminOp":                                {join, revoked, no, yes, yes},
		"Order LargeOrder":                       {join, revoked, retry, yes, no},
	} {
		for method := range strings.FieldsSeq(methods) {
			want[method] = codes
		}
	}
	for _, method := range wire.Methods {
		for i, p := range peers {
			t.Run(method.Name+" by "+p.name, func(t *testing.T) {
				s := send(t, p.node, Peer{Local: p.name == "socket"}, frame(method.Method, "{"))
				e := s.expectError(want[method.Name][i])
				if e.Code != yes && e.Hint == "" || e.Code == revoked && e.Text != "17" {
					t.Errorf("incomplete error: %+v", e)
				}
				page := httptest.NewRecorder()
				s.server.cfg.Metrics.Handler().ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/", nil))
				counted := `pace_requests_refused_total{reason="` + e.Code.String() + `"} 1`
				if !strings.Contains(page.Body.String(), counted) {
					t.Error("the refusal was not counted")
				}
			})
		}
	}
}
