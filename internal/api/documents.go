package api

import (
	"net"
	"strconv"
	"strings"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/planner"
)

// This file has the documents: the JSON values that a node answers with, and that commands print with --json.
// Durations are milliseconds, and dates are Unix seconds. Text from other machines must be escaped before it is shown.
//
// The documents use these terms:
//
//   - A member is a machine that has joined the fleet. In JSON, "cluster" means the fleet's id.
//   - The revision of the fleet's state rises by one with each change.
//   - A recovery makes one machine the only voter, after most voters were lost. The epoch counts the recoveries.
//   - A node's mode is voter, learner, solitary (a fleet of one) or pending (it has asked to join a fleet).
//   - A session is a connection between two nodes. Raft is the consensus protocol between the voters.

// DocumentVersion is "v" in every document. Raise it when a field changes or is removed, not when one is added.
const DocumentVersion = 1

// DefaultRaftPort is the default port of --listen-raft.
const DefaultRaftPort = 6680

// Millis converts a duration in a document, such as JoinRequest.AgeMS.
func Millis(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

// Identity is what --print-identity prints.
type Identity struct {
	V            int    `json:"v"`
	NodeID       string `json:"node_id"`
	PublicKey    string `json:"public_key"` // base64url
	Host         string `json:"host"`       // advertised, without a port
	RaftPort     int    `json:"raft_port"`
	ClusterAdmit string `json:"cluster_admit"` // ID=ADDRESS@KEY, the value for --cluster-admit
}

// Surfaces is what --print-surfaces prints: the ports and sockets that the node opens.
type Surfaces struct {
	V        int          `json:"v"`
	Surfaces []SurfaceRow `json:"surfaces"`
	StateDir string       `json:"state_dir"`
	Seeds    []string     `json:"seeds"`
	Pin      string       `json:"pin,omitempty"` // the value of --fleet-id
}

// SurfaceRow is one port or socket.
type SurfaceRow struct {
	Name  string `json:"name"`           // node, raft, discovery-beacon, discovery-reply, admin, admin-socket
	Proto string `json:"proto"`          // tcp, udp, unix, pipe
	Port  uint16 `json:"port,omitempty"` // absent for a socket or a random port
	Bind  string `json:"bind"`           // an address, * for all, or a path
	Scope string `json:"scope"`          // who can reach it: loopback, segment (the local networks) or network
}

// ServiceChange is what --install-service and --uninstall-service print.
type ServiceChange struct {
	V        int      `json:"v"`
	Service  string   `json:"service"`
	Changed  []string `json:"changed"` // one sentence per change
	Notes    []string `json:"notes"`
	StateDir string   `json:"state_dir"`
	Settings string   `json:"settings"` // a file or a registry key
}

// AutoApprove says whether join requests are auto-approved, and for how long.
type AutoApprove struct {
	Armed   bool  `json:"armed"` // auto-approve is on
	LeftMS  int64 `json:"left_ms,omitempty"`
	ArmedAt int64 `json:"armed_at,omitempty"` // Unix seconds
	// AskOn is the machine to ask instead, if this one is not the leader. Only the leader knows whether auto-approve is
	// on.
	AskOn string `json:"ask_on,omitempty"`
}

// Values of JoinRequest.Decision.
const (
	DecisionWaiting  = "waiting"
	DecisionApproved = "approved"
	DecisionAuto     = "auto-approved"
	DecisionRejected = "rejected"
)

// BackupState is the fleet's state in a backup.
type BackupState struct {
	Revision uint64
	State    []byte
}

// EnrollList lists the join requests.
type EnrollList struct {
	V       int           `json:"v"`
	FleetID string        `json:"cluster"`
	Window  AutoApprove   `json:"window"` // whether requests are auto-approved now
	Rows    []JoinRequest `json:"rows"`
	Full    bool          `json:"full,omitempty"` // a new request must replace a waiting one, or is refused
}

// JoinRequest is one join request.
type JoinRequest struct {
	Decision string `json:"decision"` // waiting, approved, auto-approved, rejected
	ID       string `json:"id"`
	Key      string `json:"key"` // base64url
	Name     string `json:"name,omitempty"`
	Platform string `json:"platform,omitempty"`
	Version  string `json:"version,omitempty"`
	Endpoint string `json:"endpoint"` // host:port, as the machine claims
	Source   string `json:"source"`   // where the request came from
	AgeMS    int64  `json:"age_ms"`   // since the first request
	HeardMS  int64  `json:"heard_ms"` // since the latest request
	Attempts uint64 `json:"attempts"`
	// AddressDiffers is set if the endpoint and the source disagree.
	AddressDiffers bool `json:"address_differs,omitempty"`
	// NameTakenBy is the member that has the same name.
	NameTakenBy *NameClash `json:"name_of,omitempty"`
	// ArmedAt is when auto-approve was turned on, if it approved this request. Unix seconds.
	ArmedAt int64 `json:"armed_at,omitempty"`
	// Approve is the command that approves a waiting request. Only --enroll-list sets it.
	Approve string `json:"approve,omitempty"`
}

// NameClash is a member with the same name as a waiting machine.
type NameClash struct {
	ID      string `json:"id"`
	HeardMS *int64 `json:"heard_ms"` // null: never heard
}

// RecoverySurvey says which machines follow the voter that has recovered the fleet.
// It is what "pacectl recover --confirm" prints. That command signs a confirmation, which tells all machines to follow
// that voter.
type RecoverySurvey struct {
	V       int    `json:"v"`
	FleetID string `json:"fleet"`
	Name    string `json:"name"` // of the voter
	// TakesBack says that the confirmation undoes an earlier recovery. Say the voter alder has followed birch's
	// recovery by mistake, and is now a learner. Confirming alder's key makes alder a voter again, with its old state.
	TakesBack  bool  `json:"takes_back,omitempty"`
	LeadsForMS int64 `json:"leads_for_ms"` // for how long machines have been able to find it

	Machines   int             `json:"machines"`
	Following  int             `json:"following"`
	Offline    int             `json:"offline"`
	Unapproved int             `json:"unapproved"` // join requests that wait; anybody can send one
	Behind     []MachineBehind `json:"behind"`     // members that are connected, but do not follow
	// Conflicting has the machines outside the recovered fleet that still have a leader, or that are voters with a
	// newer state.
	// Their fleet may be the better one to keep.
	Conflicting []ConflictingMachine `json:"rivals"`

	// pacectl adds Paused, Recovery and Stopped when the machines have followed.
	Paused   bool              `json:"paused,omitempty"` // whether the rollout is paused
	Recovery *RecoveryStatus   `json:"recovery,omitempty"`
	Stopped  []planner.Verdict `json:"stopped,omitempty"` // the changes that failures have stopped

	// Confirmations has the confirmations that the machines have saved, beginning with that of the answering machine.
	// The node passes them on without verifying their signatures.
	Confirmations []string `json:"confirmations,omitempty"`
}

// ConflictingMachine is a machine outside the recovered fleet, whose own fleet may be the better one to keep.
type ConflictingMachine struct {
	Name  string `json:"name"`
	Why   string `json:"why"`
	Votes bool   `json:"votes,omitempty"` // it is a voter in its own fleet
}

// Done is the result of a change. Revision is set if the fleet's state changed.
type Done struct {
	V        int    `json:"v"`
	Text     string `json:"text"`
	Revision uint64 `json:"revision,omitempty"`
}

// Machine names a machine in a document.
type Machine struct {
	ID       string `json:"id"`
	Name     string `json:"name,omitempty"`
	Endpoint string `json:"endpoint,omitempty"` // host:port
}

// View says how current the answering node's information is.
type View struct {
	Mode     string `json:"mode"` // solitary, pending, learner, voter
	Leads    bool   `json:"leads"`
	Epoch    uint64 `json:"epoch"`
	Revision uint64 `json:"revision"`
	AsOfMS   int64  `json:"as_of_ms"` // age of the information; 0 on the leader
	// LeaderSilentMS is the time without a leader, or 0.
	LeaderSilentMS int64 `json:"leader_silent_ms"`
	VotersHeard    int   `json:"voters_heard"` // including this node
	VotersTotal    int   `json:"voters_total"`
	// Behind is how many log entries this node knows of and has not applied yet.
	Behind uint64 `json:"behind"`
	// CutOff says why this voter hears no leader although enough voters are online, and what to check.
	CutOff string `json:"cut_off,omitempty"`
	// FormerVoter says that this learner was a voter until it followed a recovery. It has kept its old state and
	// secrets, so that an operator can undo that recovery.
	FormerVoter bool `json:"former_voter,omitempty"`
	// ConfirmedKey is the voter's key from the newest "pacectl recover --confirm" that this node has saved.
	ConfirmedKey string `json:"confirmed_key,omitempty"`
}

// LabelMismatch describes a machine whose own labels differ from its labels in the fleet's state.
// A machine verifies each signed label change itself, and may refuse one that the fleet has stored.
type LabelMismatch struct {
	Keys     []string          `json:"keys"`              // of the labels that differ
	Accepted map[string]string `json:"accepted"`          // the labels that scripts see
	Refusal  string            `json:"refusal,omitempty"` // why the machine refused a signed change, if it did
}

// String lists the labels that differ, as the machine has them: "role=db, no site".
func (d *LabelMismatch) String() string {
	words := make([]string, len(d.Keys))
	for i, key := range d.Keys {
		words[i] = "no " + key
		if value, has := d.Accepted[key]; has {
			words[i] = key + "=" + value
		}
	}

	text := strings.Join(words, ", ")
	if d.Refusal != "" {
		text += " (" + d.Refusal + ")"
	}
	return text
}

// MemberStatus is one member.
type MemberStatus struct {
	ID           string            `json:"id"`
	Key          string            `json:"key"`
	Name         string            `json:"name,omitempty"`
	Labels       map[string]string `json:"labels,omitempty"`
	Role         fleet.Role        `json:"role"` // voter, learner, voter-pending (being promoted) or leaving
	Platform     string            `json:"platform,omitempty"`
	Distribution string            `json:"distribution,omitempty"` // of Linux, such as "debian"
	Version      string            `json:"version,omitempty"`
	Provisioning string            `json:"provisioning,omitempty"` // provisioned, deferred, failing or -

	// SharedName is set if another machine has the same name, in upper or lower case.
	SharedName bool `json:"shared_name,omitempty"`
	// ProvisioningError says why the helper's data has not reached the machine.
	ProvisioningError string `json:"provisioning_error,omitempty"`
	// Certificate describes the certificate from the helper that the machine uses. It is absent if there is none.
	Certificate *planner.Certificate `json:"certificate,omitempty"`
	// CertifiedUntil is the latest end of all certificates that the machine has got from the helper, in Unix seconds.
	CertifiedUntil int64 `json:"certified_until,omitempty"`
	// CertificateRemoved is set if the helper has taken the certificate away, until "pacectl apply" confirms that.
	CertificateRemoved bool `json:"certificate_removed,omitempty"`
	// HelperDeferring is set if the helper has deferred the machine for five minutes, although the machine has no
	// answer for its present labels.
	HelperDeferring bool `json:"helper_deferring,omitempty"`

	Endpoints  wire.Endpoints `json:"endpoints"`
	HeardMS    *int64         `json:"heard_ms"`           // since it was last online; null: unknown
	Self       bool           `json:"self,omitempty"`     // the node that answers
	Arrived    bool           `json:"arrived"`            // it has connected since approval; learners always say true
	ApprovedAt int64          `json:"admitted,omitempty"` // Unix seconds
	ApprovedBy string         `json:"admitted_by,omitempty"`
	ApprovedMS int64          `json:"admitted_ms,omitempty"` // since its approval, if known
	Status     Presence       `json:"status"`                // online, offline or unknown
	// Unreachable says why the node that answers has no connection to this voter. The leader never sets it.
	Unreachable string `json:"unreachable,omitempty"`
	// ConnectsFrom is the address from which the machine last connected. The leader has observed this address, whereas
	// Endpoints is only what the machine claims. For a node on the leader's own host, it is the leader's address.
	// It is absent if the leader has not heard from the machine.
	ConnectsFrom string `json:"connects_from,omitempty"`
	// System is the operating system that the machine reports, such as "Debian 12".
	System string `json:"system,omitempty"`
	// Facts are what the machine reports about itself. Only administrators get them.
	Facts wire.Facts `json:"facts,omitempty"`
	// PromoteCommand is the command that promotes a learner. Only --cluster-status sets it.
	PromoteCommand string `json:"admit,omitempty"`
	// Configuration is "up to date", "outdated", "applying", "failed", "unhealthy", "missing", "needs reboot",
	// "blocked", "deferred", "held" or "skipped". It covers bundles and helpers.
	// It is empty if nothing configures the machine.
	Configuration planner.State `json:"configuration,omitempty"`
	// ConfigurationError is the short cause of a failure, or why the machine is held or deferred.
	ConfigurationError string `json:"configuration_error,omitempty"`
	// ConfigurationMS is how long the state in Configuration has lasted, if known.
	// For a machine that waits, the time counts from the oldest change that the machine lacks.
	ConfigurationMS int64 `json:"configuration_ms,omitempty"`
	// BehindMS is how long the machine has lacked a change, whatever its state.
	BehindMS int64 `json:"behind_ms,omitempty"`
	// Hold is set while the machine is held, even if Configuration shows another state.
	Hold *HoldStatus `json:"hold,omitempty"`
	// Unhealthy says why the bundle's check script fails. It is set even if Configuration shows another state.
	Unhealthy string `json:"unhealthy,omitempty"`
	// Drift names up to three files of the machine's bundle that somebody has changed there, and counts the others.
	// It is only a warning, so Configuration may still be "up to date".
	Drift string `json:"drift,omitempty"`
	// LabelMismatch says how the labels that the machine's scripts see differ from the fleet's copy.
	LabelMismatch *LabelMismatch `json:"label_mismatch,omitempty"`
	// AppliedName is the $PACE_NAME that apply saw last. It is only set if the machine has been renamed since.
	AppliedName string `json:"applied_name,omitempty"`
	// NearlyListed is set if pace.yaml lacks the machine, but lists this name, which differs only in its domain.
	NearlyListed string `json:"nearly_listed,omitempty"`
	// RebootDeferred is set if the machine "needs reboot", and will reboot by itself once that disturbs nobody.
	RebootDeferred bool `json:"reboot_deferred,omitempty"`
	// Deferral is set if an unhealthy or drifted machine is also deferred. It is the reason that the machine gives.
	Deferral string `json:"deferral,omitempty"`
	// BundleFailed is set if the bundle, and not the helper, is why the machine is failed or unhealthy.
	BundleFailed bool `json:"bundle_failed,omitempty"`
	// LastLine is the last line of the failed script, or of a check that has not passed yet.
	// Only administrators get it.
	LastLine string `json:"last_line,omitempty"`
	// Activity says what an applying machine does now, such as "soaking, 20s left".
	Activity string `json:"activity,omitempty"`
	// Push is the number of the last push that succeeded on the machine.
	// It is absent if no push has succeeded, if the machine has lost its bundle, or if reverting to it has failed.
	Push int `json:"push,omitempty"`
	// Target is the number of the newest push that selects the machine. It is absent if none does.
	Target int `json:"target,omitempty"`
}

// NeedsAttention reports whether a person should look at the machine's configuration.
func (m *MemberStatus) NeedsAttention() bool {
	return m.Configuration.NeedsAttention() && !m.RebootDeferred
}

// IsDeferred reports whether the machine is deferred, even if Configuration shows "unhealthy".
func (m *MemberStatus) IsDeferred() bool {
	return m.Configuration == planner.Deferred || m.Deferral != ""
}

// WaitsForHelper reports whether the helper has deferred the machine. Only a new answer ends that wait.
func (m *MemberStatus) WaitsForHelper() bool { return m.Provisioning == "deferred" }

// HasCertificate reports whether the machine uses a certificate that is in this state.
func (m *MemberStatus) HasCertificate(state planner.CertificateState) bool {
	return m.Certificate != nil && m.Certificate.State == state
}

// IsHeld reports whether the machine is held, even if Configuration shows another state, such as "unhealthy".
func (m *MemberStatus) IsHeld() bool { return m.Configuration == planner.Held || m.Hold != nil }

// RaftEndpoint returns the host:port at which the machine speaks Raft, or would do so after a promotion.
// If Endpoints.Raft is empty, it assumes the default port on the host of Endpoints.Fleet. It returns "" if unknown.
func (m *MemberStatus) RaftEndpoint() string {
	if host, _, err := net.SplitHostPort(m.Endpoints.Fleet); err == nil && m.Endpoints.Raft == "" {
		return net.JoinHostPort(host, strconv.Itoa(DefaultRaftPort))
	}
	return m.Endpoints.Raft
}

// Setting is a setting of the fleet.
type Setting struct {
	Name    string `json:"name"`
	Value   string `json:"value"`
	Default bool   `json:"default,omitempty"` // nobody has set it
}

// FleetStatus describes the fleet. It answers GetFleet and GetOverview.
type FleetStatus struct {
	V          int               `json:"v"`
	FleetID    string            `json:"cluster"`
	Created    uint64            `json:"created"` // Unix seconds
	AgeMS      int64             `json:"age_ms"`  // by this node's clock; never negative
	Leader     *Machine          `json:"leader"`  // null during an election
	View       View              `json:"view"`
	Settings   []Setting         `json:"settings"`
	Conditions []ConditionStatus `json:"conditions"`        // worst first
	Waiting    []JoinRequest     `json:"waiting,omitempty"` // join requests; from GetOverview on voters
	Joining    *PendingJoin      `json:"asks,omitempty"`    // this machine's own join request; from GetOverview
	// Self is the node that answers. Its fields about bundles, such as Configuration and Push, are not set.
	Self MemberStatus `json:"self"`
	// Summary counts all machines. Only GetOverview sets it.
	Summary Summary `json:"summary,omitzero"`
	// Members has all machines, or is absent. --cluster-status always lists them, and pacectl status up to ten.
	Members []MemberStatus `json:"members,omitempty"`
	// PreApprove comes only from GetFleet and --cluster-status.
	PreApprove []PreApproved `json:"pre_approved,omitempty"`
	// LeaderClockMS is the leader's clock in Unix milliseconds. It is absent unless the leader has answered.
	LeaderClockMS int64 `json:"leader_clock_ms,omitempty"`
	// Rollout is absent if no bundle was pushed.
	Rollout *Rollout `json:"rollout,omitempty"`
	// EndingInvites has the invites to replace. Only GetOverview on a voter sets it, if the leader answers.
	EndingInvites []EndingInvite `json:"ending_invites,omitempty"`
	// UnusedSecrets names the secrets that select no machine. Only GetOverview on a voter sets it.
	UnusedSecrets []string `json:"unused_secrets,omitempty"`
	// OrphanedSecrets has the secrets that a removed key has signed. Only GetOverview on a voter sets it.
	OrphanedSecrets []OrphanedSecret `json:"orphaned_secrets,omitempty"`
	// OrphanedPushes has the numbers of the current pushes that a removed key has signed.
	// Only GetOverview on a voter sets it.
	OrphanedPushes []int `json:"orphaned_pushes,omitempty"`
	// Recovery is absent unless the fleet was recovered, and the leader has answered. Only GetOverview sets it.
	Recovery *RecoveryStatus `json:"recovery,omitempty"`
	// Verdict is what pacectl status, its --check and the web page show. Only GetOverview sets it.
	Verdict Assessment `json:"verdict,omitzero"`
}

// OrphanedSecret is a secret that a removed key has signed. apply cannot start on its machines until it is set again.
type OrphanedSecret struct {
	Name string   `json:"name"`
	To   []string `json:"to"` // its machines, which the removed key may have chosen
}

// Leaderless reports whether the node that answers has no contact with a leader.
func (f *FleetStatus) Leaderless() bool { return f.Leader == nil || f.View.LeaderSilentMS > 0 }

// PreApproved is a machine that was approved in advance.
type PreApproved struct {
	ID    string `json:"id"`
	Key   string `json:"key"`
	Voter bool   `json:"voter,omitempty"` // as a voter
}

// ConditionStatus is a health check that has something to report.
type ConditionStatus struct {
	ID       string `json:"id"`
	Severity string `json:"severity"` // notice, warning, alert
	Detail   string `json:"detail"`
	Remedy   string `json:"remedy"`           // a command to paste; may be empty
	RunOn    string `json:"run_on,omitempty"` // the machine to run Remedy on, if it is not this one
	SinceMS  int64  `json:"since_ms"`
}

// RecoverPreview says what a recovery on this machine would do. It answers PreviewRecovery.
type RecoverPreview struct {
	FleetID string         `json:"cluster"`
	Voters  []RecoverVoter `json:"voters"`  // without this machine
	Members int            `json:"members"` // including this machine
	Lost    []string       `json:"lost"`    // what may be lost, in sentences
}

// BackupPart is one part of the fleet's state. It answers GetBackupPart.
type BackupPart struct {
	Revision uint64 `json:"revision"`
	Total    uint64 `json:"total"` // size of all parts, in bytes
	Offset   uint64 `json:"offset"`
	Bytes    []byte `json:"bytes"` // base64
}

// RecoverVoter is a voter that a recovery would demote.
type RecoverVoter struct {
	Machine Machine `json:"machine"`
	HeardMS *int64  `json:"heard_ms"` // null: not heard since this node started
}

// InterfaceStatus is a network interface that discovery uses or skips.
type InterfaceStatus struct {
	Name    string `json:"name"`
	Address string `json:"address,omitempty"` // with its prefix length
	Used    bool   `json:"used"`
	Why     string `json:"why,omitempty"` // why it is skipped
}

// DiscoveryStatus is the state of discovery.
type DiscoveryStatus struct {
	On         bool              `json:"on"`
	Listener   string            `json:"listener,omitempty"`  // the UDP address that receives beacons
	Answering  string            `json:"answering,omitempty"` // the UDP address that receives challenges and proofs
	Interfaces []InterfaceStatus `json:"interfaces"`
	OffReason  string            `json:"off_reason,omitempty"` // why it is off
}

// NodeStatus is the answer of GetNode.
type NodeStatus struct {
	V         int          `json:"v"`
	Version   string       `json:"version"`
	Mode      string       `json:"mode"`
	NodeID    string       `json:"node_id"`
	Name      string       `json:"name"`
	PublicKey string       `json:"public_key"`
	FleetID   string       `json:"fleet_id"`  // the value for --fleet-id; "" if no voter is known
	FleetPin  string       `json:"fleet_pin"` // this machine's own --fleet-id; "" if it has none
	Leader    *Machine     `json:"leader"`    // null if no leader is heard
	View      View         `json:"view"`
	Voters    int          `json:"voters"`
	Learners  int          `json:"learners"`
	Window    AutoApprove  `json:"auto_approve"`
	Joining   *PendingJoin `json:"asks,omitempty"` // while pending
	Endpoints Endpoints    `json:"endpoints"`

	Discovery  DiscoveryStatus   `json:"discovery"`
	Peers      PeersStatus       `json:"peers"`
	Seeds      []SeedStatus      `json:"seeds,omitempty"`
	UptimeMS   int64             `json:"uptime_ms"`
	StateDir   string            `json:"state_dir"`
	Conditions []ConditionStatus `json:"conditions"`
}

// NodeFacts is what the node has seen of its network. It answers GetFacts.
type NodeFacts struct {
	BeaconsSent  uint64         `json:"beacons_sent"`
	BeaconsHeard uint64         `json:"beacons_heard"`
	Heard        []BeaconSource `json:"heard"`    // sorted by address
	Sessions     []SessionFacts `json:"sessions"` // only those whose other end has introduced itself with Hello
	// Unreachable has a sentence for each voter that this node has failed to connect to.
	Unreachable []string `json:"unreachable,omitempty"`
}

// BeaconSource is an address that sends beacons.
type BeaconSource struct {
	Address string `json:"address"`
	Proven  bool   `json:"proven"` // it sent a valid proof in the last 90 seconds
}

// SessionFacts is a session as this node sees it.
type SessionFacts struct {
	Address      string `json:"address"`
	ClockAheadMS int64  `json:"clock_ahead_ms"` // the other clock minus this one
	Seen         string `json:"seen,omitempty"` // outbound only: this machine's address as the other end sees it
}

// PendingJoin is this machine's own join request.
type PendingJoin struct {
	FleetID  string `json:"cluster"`
	Leader   string `json:"leader,omitempty"`
	Endpoint string `json:"endpoint"`
	Outcome  string `json:"outcome,omitempty"` // the leader's decision in its last signed answer
	AskedMS  int64  `json:"asked_ms"`          // since the first request
	HeardMS  *int64 `json:"heard_ms"`          // since the last signed answer
	// LeaderName is the name that the leader gave itself. It is empty until the leader has answered.
	LeaderName string `json:"leader_name,omitempty"`
}

// SeedStatus is one seed, an address at which this machine looks for a fleet, and the result of contacting it.
type SeedStatus struct {
	Endpoint string `json:"endpoint"`
	Origin   string `json:"origin"` // how the machine knows the address, such as fleet-seed, srv or invite
	Result   string `json:"result,omitempty"`
}

// Endpoints is where this node serves.
type Endpoints struct {
	Advertised string `json:"advertised"` // the host:port that others dial; may be ""
	Listen     string `json:"listen"`
	Public     string `json:"public,omitempty"` // of --listen-public
	Raft       string `json:"raft,omitempty"`   // absent if the consensus port is closed
	Admin      string `json:"admin,omitempty"`
	Proxy      string `json:"proxy,omitempty"` // the URL of --proxy, without its password
}

// PeersStatus counts other machines, fleets and sessions.
type PeersStatus struct {
	Heard         int `json:"heard"`         // machines whose beacons claim to be from this fleet
	Authenticated int `json:"authenticated"` // those of them that have proved a member's key
	ForeignFleets int `json:"foreign_fleets"`
	// ForeignClear is set if this node has no warning about another fleet. It is never set in the first 15 seconds,
	// because the node may not have heard every beacon yet.
	ForeignClear bool `json:"foreign_clear"`
	Sessions     int  `json:"sessions"`
}

// ConditionList is the answer of GetConditions.
type ConditionList struct {
	V          int               `json:"v"`
	View       View              `json:"view"`
	Conditions []ConditionStatus `json:"conditions"`
}

// AuditEntry is one entry of pacectl log.
type AuditEntry struct {
	At       int64  `json:"at"`   // Unix seconds, the leader's clock
	By       string `json:"by"`   // usually the key of the machine that acted
	Did      string `json:"did"`  // the action, such as approve, push or hold
	What     string `json:"what"` // Subject and Detail, joined by a space
	Detail   string `json:"detail,omitempty"`
	Signer   string `json:"signer,omitempty"` // the fingerprint of the operator's key, if the action was signed
	Revision uint64 `json:"revision"`
	Subject  string `json:"subject,omitempty"` // the affected machine's id
	ByName   string `json:"by_name,omitempty"` // the acting machine's current name
	Login    string `json:"login,omitempty"`   // the account behind a hold, pause or resume; not verified
	Name     string `json:"name,omitempty"`    // the affected machine's current name
	// LastLine is what a failed script printed last. Only administrators get it.
	LastLine string `json:"last_line,omitempty"`
	// Full is the whole text, if Detail is shortened. Only administrators get it.
	// To save space, the voters remove Full and Machines from old entries.
	Full string `json:"full,omitempty"`
	// Count is the number of machines, for an action that can affect several, such as hold.
	// If Count is above 1, Subject is empty.
	Count int `json:"count,omitempty"`
	// Machines lists those machines. It may be missing from an old entry.
	Machines []fleet.AuditMachine `json:"machines,omitempty"`
	// Run is only set for a run. The run's entry in a machine's history has the same value.
	Run string `json:"run,omitempty"`
}

// AuditList is the answer of GetAudit and GetFullAudit, oldest first.
type AuditList struct {
	V       int          `json:"v"`
	View    View         `json:"view"`
	Entries []AuditEntry `json:"entries"`
	Note    string       `json:"note,omitempty"` // why the list is empty here, and where to ask
}

// MemberShow is what pacectl show prints.
type MemberShow struct {
	V      int          `json:"v"`
	View   View         `json:"view"`
	Member MemberStatus `json:"member"`
	Queue  *QueueShow   `json:"queue,omitempty"` // a learner has this only for itself
}

// StaleList lists machines that have been offline for a while. It answers ListStale.
type StaleList struct {
	ListenedMS   int64    `json:"listened_ms"`   // since the leader started; no absence counts as longer than this
	IDs          []string `json:"ids"`           // sorted
	StayedOnline []string `json:"stayed_online"` // the ids of the learners online for MinTimeOnline or longer, sorted
	Blockers     []string `json:"blockers"`      // the ids of the machines whose failure holds back others, sorted
}

// Health is the answer of /healthz and /readyz.
type Health struct {
	V        int    `json:"v"`
	Status   string `json:"status"` // ok, or why not
	Mode     string `json:"mode"`
	LeaderID string `json:"leader_id"`
	Leader   string `json:"leader"` // host:port
	SilentMS int64  `json:"leader_silent_ms"`
}
