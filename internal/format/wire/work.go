package wire

import "encoding/json"

// This file has the messages of provisioning, in which the leader gives a machine its own settings and files.
// The leader gets those from a helper script. It first queries the machine, and then sends it one request for each
// step: inventory, csr, and then configure or shutdown.
//
// Many names come from the provisioner of Choria, another fleet tool, so that helpers written for Choria work.

// ComponentProvision is the default of --provision-component. A component is a name that the leader and a machine must
// share. A machine reports its component in its startup event, which is the QueryAnswer in its Announce message.
// The leader ignores that event if the machine's component differs from the leader's.
const ComponentProvision = "provision_mode_server"

// QueryAnswer says whether a machine wants provisioning.
type QueryAnswer struct {
	Wants        bool   `json:"wants"`
	Exempt       bool   `json:"exempt,omitempty"`        // it refuses provisioning
	Why          string `json:"why,omitempty"`           // the reason for Wants or Exempt
	Component    string `json:"component,omitempty"`     // its --provision-component
	BootID       string `json:"boot_id,omitempty"`       // 32 hex digits, new at each start
	ConfigDigest string `json:"config_digest,omitempty"` // empty without a usable configuration
	Busy         bool   `json:"busy,omitempty"`          // it is writing a configuration
	Certified    bool   `json:"certified,omitempty"`     // its configuration has a certificate from this fleet
	HasCA        bool   `json:"has_ca,omitempty"`        // it has a ca.pem from this fleet, even among damaged files
	ClockMS      int64  `json:"clock_ms,omitempty"`      // its time in Unix milliseconds; 0 in a startup event
	// WithInventory is ConfigureBody.WithInventory of its configuration, if that is from this fleet.
	WithInventory bool `json:"with_inventory,omitempty"`
	OnlyRow       bool `json:"only_row,omitempty"` // likewise

	// Lease is a random token that the leader must send with each step. The machine chooses a new one at each start,
	// with each configuration, and when it changes its fleet or its fleet is recovered. A delayed request then has an
	// old token, and cannot overwrite newer work. Lease is empty in a startup event.
	Lease string `json:"lease,omitempty"`
}

// Inventory is the answer of the step inventory: the machine's description of itself, for the helper.
// Its lists are never null. Agents, Classes, DataPlugins and Machines are always empty, and the only collective (a
// group of machines in Choria) is "provisioning". Those fields exist because helpers written for Choria expect them.
type Inventory struct {
	Agents      []string `json:"agents"`
	Classes     []string `json:"classes"`
	Collectives []string `json:"collectives"`
	DataPlugins []string `json:"data_plugins"`
	Machines    []string `json:"machines"`
	// Facts has id, name, hostname, os, arch, platform, cpus, addresses (a list), memory (bytes), kernel, booted,
	// distribution, distribution_version, distribution_name (Linux) and release (Windows), if known.
	Facts          map[string]any `json:"facts"`
	MainCollective string         `json:"main_collective"`
	Upgradable     bool           `json:"upgradable"` // the machine accepts bundles, which install upgrades
	Version        string         `json:"version"`
}

// CSRAnswer is the answer of the step csr: a certificate signing request.
type CSRAnswer struct {
	CSR       string `json:"csr"`        // PEM, PKCS #10
	PublicKey string `json:"public_key"` // PEM, PKIX
	SSLDir    string `json:"ssldir"`     // where the machine will store the certificate
}

// WorkFile is one file that the helper wants written on the machine.
type WorkFile struct {
	Text string `json:"text"`
	Mode string `json:"mode,omitempty"` // four octal digits, as in "0644"; "": the machine's default
}

// ConfigureBody is the body of the step configure. The fields come from the helper's answer.
// The machine stores them as files: Configuration in configuration.json, ServerClaims in server_claims.json, and each
// policy in the folder policies. The two policy maps go from a file's name to its text.
type ConfigureBody struct {
	Configuration  map[string]string   `json:"configuration"`
	Certificate    string              `json:"certificate,omitempty"` // a PEM chain, the machine's own first
	CA             string              `json:"ca,omitempty"`          // PEM
	Key            string              `json:"key,omitempty"`         // PEM
	ActionPolicies map[string]string   `json:"action_policies,omitempty"`
	OPAPolicies    map[string]string   `json:"opa_policies,omitempty"`
	ServerClaims   json.RawMessage     `json:"server_claims,omitempty"`  // an object
	Files          map[string]WorkFile `json:"files,omitempty"`          // by relative path, parts joined by "/"
	WithInventory  bool                `json:"with_inventory,omitempty"` // the fleet has an inventory
	OnlyRow        bool                `json:"only_row,omitempty"`       // the answer is not from a helper
	DryRun         bool                `json:"dry_run,omitempty"`        // validate only
}

// ConfigureAnswer is the answer of the step configure.
type ConfigureAnswer struct {
	Digest string `json:"digest"` // a hash of the configuration's files, in 64 hex digits; see QueryAnswer.ConfigDigest

	// Same is set if the machine had this configuration from this fleet already, apart from renewals.
	Same bool `json:"same,omitempty"`
	// Changes is set only in a dry run.
	Changes *AnswerChanges `json:"changes,omitempty"`
}

// AnswerChanges says how the helper's answer differs from the one that a machine has. It holds no values.
type AnswerChanges struct {
	First bool           `json:"first,omitempty"` // the machine has no intact answer from this fleet, so all is added
	List  []AnswerChange `json:"list"`            // empty if nothing changes
	More  int            `json:"more,omitempty"`  // how many changes did not fit into the list
}

// MaxAnswerChanges is the most entries in AnswerChanges.List.
const MaxAnswerChanges = 500

// AnswerChange is a setting or a file that differs. It is renewed if it differs only in certificates whose keys the
// machine has, and in those keys. Each of those certificates must keep its issuer and its names.
type AnswerChange struct {
	Action string `json:"action"` // removed, changed, added or renewed
	Kind   string `json:"kind"`   // setting or file
	Name   string `json:"name"`   // for a file, its path in provisioned/current
}

// The values of AnswerChange.Action and AnswerChange.Kind.
const (
	ActionRemoved = "removed"
	ActionChanged = "changed"
	ActionAdded   = "added"
	ActionRenewed = "renewed"

	KindSetting = "setting"
	KindFile    = "file"
)

// AnswerActions is the order of a list of changes. The riskiest come first, because a long list is cut.
var AnswerActions = []string{ActionRemoved, ActionChanged, ActionAdded, ActionRenewed}

// ShutdownBody is the body of the step shutdown, which stops the node. The machine itself keeps running.
type ShutdownBody struct {
	Msg string `json:"msg,omitempty"` // the helper's reason
}
