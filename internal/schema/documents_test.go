package schema

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/doctor"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/provision"
	"pace-node/internal/wire"
)

const folder = "../../docs/schema"

// document is one file of docs/schema, its Go type, and where it is used.
type document struct {
	File, Title string
	Type        reflect.Type
	Where       string
}

func doc[T any](file, title, where string) document {
	return document{file, title, reflect.TypeFor[T](), where}
}

// documents is the table of what is published.
var documents = []document{
	doc[api.ClusterStatus]("cluster-status", "Fleet status",
		"`pacectl status`, `pacectl push`, `pacectl set`, `pace-node --cluster-status`"),
	doc[api.MemberList]("member-list", "Machines", "`pacectl machines`"),
	doc[api.MemberShow]("member-show", "Machine", "`pacectl show`"),
	doc[api.AuditList]("audit-list", "Log", "`pacectl log`"),
	doc[api.DoctorReport]("doctor", "Doctor's report", "`pacectl doctor`"),
	doc[api.Dashboard]("dashboard", "Link to the web page", "`pacectl dashboard`"),
	doc[api.NodeStatus]("node-status", "Node status", "`pacectl node`, `pacectl key`"),
	doc[api.EnrollList]("enroll-list", "Join requests", "`pacectl approve --list`, `pace-node --enroll-list`"),
	doc[api.NewInvite]("invite", "New invite", "`pacectl invite`"),
	doc[api.InviteList]("invite-list", "Invites", "`pacectl invite list`"),
	doc[api.TrustList]("trust-list", "Trusted keys", "`pacectl trust`"),
	doc[api.QueueList]("queue-list", "Rollout and queue", "`pacectl rollout`"),
	doc[api.HelperRun]("helper-run", "Dry run of the helper", "`pacectl apply MACHINE --dry-run`"),
	doc[api.Identity]("identity", "Identity", "`pace-node --print-identity`"),
	doc[api.Surfaces]("surfaces", "Ports and sockets", "`pace-node --print-surfaces`"),
	doc[api.ServiceChange]("service-change", "Service changes",
		"`pace-node --install-service`, `pace-node --uninstall-service`"),
	doc[api.Done]("done", "Result of a change", "other commands that change something"),
	doc[api.FailureDocument]("failure", "Error", "a command that cannot do its job"),

	doc[api.Health]("health", "Health", "`/healthz`, `/readyz`"),
	doc[provision.HelperInput]("helper-input", "Helper's input", "stdin of `--provision-helper`"),
	doc[helperAnswer]("helper-answer", "Helper's answer", "stdout of `--provision-helper`, or `--provision-default`"),
	doc[wire.Inventory]("work-inventory", "Inventory", "in the helper's input, as a string; Work `inventory`"),
	doc[wire.CSRAnswer]("work-csr-answer", "Certificate request", "in the helper's input; Work `csr`"),

	doc[wire.Hello]("wire-hello", "Hello", "verb Hello, both ways"),
	doc[wire.Announce]("wire-announce", "Announcement", "verb Announce"),
	doc[wire.Roster]("wire-roster", "Roster", "verb Enroll, in an approval"),
	doc[wire.RedeemRequest]("wire-redeem-request", "Redeem request", "verb Redeem"),
	doc[wire.RedeemAnswer]("wire-redeem-answer", "Redeem answer", "verb Redeem"),
	doc[wire.FollowRequest]("wire-follow-request", "Follow request", "verb Follow"),
	doc[wire.StartupEventAnswer]("wire-startup-event-answer", "Startup event answer", "verb StartupEvent"),
	doc[wire.QueryAnswer]("wire-query-answer", "Query answer", "verb Query"),
	doc[wire.WorkRequest]("wire-work-request", "Work request", "verb Work"),
	doc[wire.WorkAnswer]("wire-work-answer", "Work answer", "verb Work"),
	doc[wire.ConfigureBody]("work-configure-body", "Configure request", "verb Work `configure`"),
	doc[wire.ConfigureAnswer]("work-configure-answer", "Configure answer", "verb Work `configure`"),
	doc[wire.RestartBody]("work-restart-body", "Restart request", "verb Work `restart`"),
	doc[wire.RestartAnswer]("work-restart-answer", "Restart answer", "verb Work `restart`"),
	doc[wire.ShutdownBody]("work-shutdown-body", "Shutdown request", "verb Work `shutdown`"),
	doc[wire.StatusRequest]("wire-status-request", "Status request", "verb Status"),
	doc[api.ConditionList]("condition-list", "Health checks", "verb Status `conditions`"),
	doc[api.BackupPart]("backup-part", "Part of a backup", "verb Status `backup`"),
	doc[api.StaleList]("stale-list", "Offline machines", "verb Status `stale`"),
	doc[api.RecoverPreview]("recover-preview", "Recovery preview", "verb Status `recover`"),
	doc[api.NodeFacts]("node-facts", "Network facts", "verb Status `doctor`"),
	doc[wire.ClusterRequest]("wire-cluster-request", "Cluster request", "verb Cluster"),
	doc[wire.ClusterAnswer]("wire-cluster-answer", "Cluster answer", "verb Cluster"),
	doc[wire.QueueRequest]("wire-queue-request", "Queue request", "verb Queue"),
	doc[api.QueueShow]("queue-show", "Provisioning history", "verb Queue `show`"),
}

// A helper prints one JSON object. It needs defer, shutdown or a configuration. Unknown keys are ignored.
type helperAnswer struct {
	Defer          bool              `json:"defer,omitempty"`         // retry later; overrides shutdown
	Shutdown       bool              `json:"shutdown,omitempty"`      // the node exits with status 0 and stays off
	Msg            string            `json:"msg,omitempty"`           // the reason for defer or shutdown
	Upgrade        string            `json:"upgrade,omitempty"`       // a version for the bundle to install
	Configuration  map[string]string `json:"configuration,omitempty"` // stored as configuration.json
	Certificate    string            `json:"certificate,omitempty"`   // PEM, the machine's own first
	CA             string            `json:"ca,omitempty"`            // PEM
	Key            string            `json:"key,omitempty"`           // PEM
	SSLDir         string            `json:"ssldir,omitempty"`        // any value means provisioned/current/ssl
	ActionPolicies map[string]string `json:"action_policies,omitempty"`
	OPAPolicies    map[string]string `json:"opa_policies,omitempty"`
	ServerClaims   map[string]any    `json:"server_claims,omitempty"` // stored unchanged
	Pace           helperExtra       `json:"pace,omitzero"`
}

// Extensions of pace-node.
type helperExtra struct {
	RetryAfter string                   `json:"retry_after,omitempty"` // with defer: seconds, or text such as "15m"
	Files      map[string]wire.WorkFile `json:"files,omitempty"`       // by relative path, parts joined by "/"
}

func enum[T any](values []T, text func(T) string) func(*Node) {
	return func(n *Node) {
		for _, v := range values {
			n.Enum = append(n.Enum, text(v))
		}
	}
}

func words(values ...string) func(*Node) { return enum(values, func(s string) string { return s }) }

func version(n *Node) { n.Const = api.DocumentVersion }

func pattern(p string) func(*Node) { return func(n *Node) { n.Pattern = p } }

const (
	keyPattern  = `^[A-Za-z0-9_-]{43}$`
	hex32       = `^[0-9a-f]{32}$`
	hex64       = `^[0-9a-f]{64}$`
	modePattern = `^0[0-7]{3}$`
)

// fields narrows what a field holds beyond its Go type, from the tables of the code.
var fields = map[string]func(*Node){
	"api.Identity.V": version, "api.NodeStatus.V": version, "api.ClusterStatus.V": version, "api.ConditionList.V": version,
	"api.AuditList.V": version, "api.EnrollList.V": version, "api.MemberList.V": version, "api.MemberShow.V": version,
	"api.NewInvite.V": version, "api.InviteList.V": version,
	"api.QueueList.V": version, "api.QueueShow.V": version, "api.HelperRun.V": version, "api.Done.V": version,
	"api.FailureDocument.V": version, "api.Surfaces.V": version, "api.ServiceChange.V": version, "api.RecoverPreview.V": version,
	"api.Dashboard.V": version,

	"api.DoctorReport.V": version, "api.NodeFacts.V": version, "api.DoctorReport.Verdict": enum(doctor.Verdicts(), doctor.Verdict.String), "api.DoctorFinding.Verdict": enum(doctor.Verdicts(), doctor.Verdict.String),

	"api.View.Mode":                enum(formation.Modes, func(r formation.ModeRow) string { return r.Name }),
	"api.NodeStatus.Mode":          enum(formation.Modes, func(r formation.ModeRow) string { return r.Name }),
	"api.MemberStatus.Role":        enum(fleet.Roles, func(r fleet.Role) string { return string(r) }),
	"wire.RosterMember.Role":       enum(fleet.Roles, func(r fleet.Role) string { return string(r) }),
	"api.ConditionStatus.ID":       enum(api.Conditions, func(r api.ConditionRow) string { return r.ID }),
	"api.ConditionStatus.Severity": enum([]api.Severity{api.Notice, api.Warning, api.Alert}, api.Severity.String),
	"api.QueueEntry.State":         words(api.QueueStates...),
	"api.SeedStatus.Origin":        enum(formation.Origins, func(r formation.OriginRow) string { return r.Name }),
	"api.SurfaceRow.Name":          words(config.SurfaceNode, config.SurfaceRaft, config.SurfaceBeacon, config.SurfaceReply, config.SurfaceAdmin, "admin-socket"),
	"api.SurfaceRow.Proto":         words("tcp", "udp", "unix", "pipe"),
	"api.SurfaceRow.Scope":         words(config.ScopeLoopback, config.ScopeSegment, config.ScopeNetwork),
	"api.EnrollRow.Decision":       words(api.DecisionWaiting, api.DecisionApproved, api.DecisionAuto, api.DecisionRejected),
	"wire.WorkRequest.Step": words(wire.StepInventory, wire.StepCSR, wire.StepConfigure,
		wire.StepRestart, wire.StepShutdown),
	"wire.StatusRequest.What": words("node", "cluster", "overview", "conditions", "audit", "invites", "stale",
		"roster", "seat", "recover", "backup", "dashboard", "doctor"),

	"wire.RosterVoter.Key": pattern(keyPattern), "wire.RosterMember.Key": pattern(keyPattern), "api.Identity.PublicKey": pattern(keyPattern),
	"api.NodeStatus.PublicKey": pattern(keyPattern), "api.MemberStatus.Key": pattern(keyPattern), "api.EnrollRow.Key": pattern(keyPattern),
	"api.PreApproved.Key": pattern(keyPattern), "provision.HelperPubKey.PublicKey": pattern(hex64),
	"wire.Announce.BootID": pattern(hex32), "wire.QueryAnswer.BootID": pattern(hex32), "wire.RestartAnswer.BootID": pattern(hex32),
	"wire.ConfigureAnswer.Digest": pattern(hex64), "wire.RestartBody.Digest": pattern(hex64), "wire.RestartAnswer.Digest": pattern(hex64),
	"wire.WorkFile.Mode": pattern(modePattern),

	"api.HelperRun.Input":       func(n *Node) { n.Type = "object" },
	"api.HelperRun.Output":      func(n *Node) { n.Type = "object" },
	"wire.WorkRequest.Body":     func(n *Node) { n.Type = "object" },
	"wire.WorkAnswer.Body":      func(n *Node) { n.Type = "object" },
	"provision.HelperInput.JWT": func(n *Node) { n.AnyOf, n.Type = nil, "null" },
	"schema.helperExtra.RetryAfter": func(n *Node) {
		n.Type, n.AnyOf = "", []*Node{{Type: "number"}, {Type: "string"}}
	},
	"schema.helperAnswer.Configuration": func(n *Node) { n.MinProperties = 1 },
}

func writer(t *testing.T) *Writer {
	t.Helper()
	c, err := ReadComments("../wire", "../control", "../control/page", "../provision", "../target", ".")
	if err != nil {
		t.Fatal(err)
	}
	return &Writer{Comments: c, Fields: fields}
}

// texts are the pages of docs/schema by their names.
func texts(t *testing.T) map[string]string {
	t.Helper()
	w := writer(t)
	out := map[string]string{}
	for _, d := range documents {
		n, err := w.Document(d.Type, d.Title)
		if err != nil {
			t.Fatalf("%s: %v", d.File, err)
		}
		if d.Type == reflect.TypeFor[helperAnswer]() {
			yes := func(name string) *Node {
				return &Node{Properties: Members{{name, &Node{Const: true}}}, Required: []string{name}}
			}
			n.AnyOf = []*Node{{Required: []string{"configuration"}}, yes("defer"), yes("shutdown")}
		}
		if out[d.File+".json"], err = n.Text(); err != nil {
			t.Fatal(err)
		}
	}
	if unused := w.Unused(); len(unused) > 0 {
		slices.Sort(unused)
		t.Errorf("the table of fields names what no document has: %v", unused)
	}
	out["README.md"] = index()
	return out
}

func index() string {
	var b strings.Builder
	b.WriteString("# JSON schemas\n\n" +
		"These describe the output of `--json`, a helper's JSON, and the [protocol's](../protocol.md) JSON.\n" +
		"Durations are milliseconds (`…_ms`), and dates are Unix seconds. Ignore fields that you don't know.\n\n" +
		"`make docs` writes this folder from the Go types, as JSON Schema draft 2020-12.\n\n" +
		"| Schema | Document | Where |\n|---|---|---|\n")
	for _, d := range documents {
		fmt.Fprintf(&b, "| [%s.json](%s.json) | %s | %s |\n", d.File, d.File, d.Title, d.Where)
	}
	return b.String()
}

// TestDocsDrift holds docs/schema against the types; PACE_WRITE_DOCS=1 writes it.
func TestDocsDrift(t *testing.T) {
	want := texts(t)
	if os.Getenv("PACE_WRITE_DOCS") != "" {
		if err := os.MkdirAll(folder, 0o755); err != nil {
			t.Fatal(err)
		}
		for name, text := range want {
			if err := os.WriteFile(filepath.Join(folder, name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	for name, text := range want {
		b, err := os.ReadFile(filepath.Join(folder, name))
		if err != nil || strings.ReplaceAll(string(b), "\r\n", "\n") != text {
			t.Errorf("docs/schema/%s differs from the types (%v): run make docs", name, err)
		}
	}
	there, err := os.ReadDir(folder)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range there {
		if _, ok := want[e.Name()]; !ok {
			t.Errorf("docs/schema/%s is of no document: remove it", e.Name())
		}
	}
}
