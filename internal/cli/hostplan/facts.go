// Package hostplan decides what "pacectl init" and "pacectl add" do with each host, and what they refuse.
// A host is a machine that the operator can log in to over ssh. It may be hacked, so its answers are only claims.
package hostplan

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/lazy"
)

// The operating systems, by Go's names.
const (
	Linux   = "linux"
	MacOS   = "darwin"
	Windows = "windows"
)

// Facts is what a host says about itself, before anything is changed.
type Facts struct {
	OS         string // Linux, MacOS, Windows, or "" for any other
	System     string // such as "Debian 12"
	Processor  string // as uname prints it, such as aarch64
	Hostname   string
	MachineID  string        // of /etc/machine-id
	ClockAhead time.Duration // the host's clock minus the workstation's
	Systemd    bool          // systemd is running
	Firewall   string        // "ufw" or "firewalld", if that is on, and has got no rules from --firewall-allow
	RootLogin  bool          // the ssh login is root's own
	HasProgram bool          // pace-node is installed
	HasState   bool          // a node has run here
	Node       Node          // zero without the program
}

// Node is what "pace-node --describe" prints, whether or not the node is running.
type Node struct {
	HasService bool     `json:"has_service"`
	Running    bool     `json:"running"`
	Trusted    []string `json:"trusted"`     // the fingerprints of the signing keys that count in its fleet
	Removed    []string `json:"removed"`     // the fingerprints of the signing keys that it has removed
	SignerList bool     `json:"signer_list"` // it follows its fleet's signer list
	// HasOtherKeys says that it trusts keys that count only in other fleets, as after a reset.
	HasOtherKeys bool `json:"has_other_keys"`
	// Labels are those that its scripts see. It is nil if the host does not say.
	Labels map[string]string `json:"labels"`
	// Invited are the labels of its invite. In a pool, its id derives from them.
	Invited map[string]string `json:"invited,omitempty"`

	// The other fields are zero until the node has started once.
	ID          string             `json:"id,omitempty"` // not proved
	Key         identity.PublicKey `json:"key,omitzero"`
	Proof       []byte             `json:"proof"` // Key's signature of wire.HostProofMessage
	FleetID     string             `json:"fleet"`
	Established bool               `json:"established"` // it stays in that fleet
	Learner     bool               `json:"learner"`
	Pending     bool               `json:"pending"`    // it has asked to join another fleet
	RevokedIn   []string           `json:"revoked_in"` // the fleets that have removed this machine
}

// Arch returns Go's name for the host's processor, or "" if there is no build for it.
func (f Facts) Arch() string {
	return map[string]string{
		"x86_64": "amd64", "aarch64": "arm64", "armv6l": "arm", "armv7l": "arm", "armv8l": "arm",
	}[f.Processor]
}

// Platform describes the host for people, as in "Debian 12, arm64".
func (f Facts) Platform() string {
	return strings.Trim(f.System+", "+cmp.Or(f.Arch(), f.Processor), ", ")
}

// maxFact is the length of the longest valid host name.
const maxFact = 64

var unusual = lazy.Regexp(`[^\w ./!+-]`)

// ParseFacts reads lines of the form "NAME VALUE". now is the workstation's time.
// It shortens each value, and replaces the characters that could control a terminal or form a shell command.
func ParseFacts(lines string, now time.Time) Facts {
	values := map[string]string{}
	for line := range strings.Lines(lines) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		values[name] = unusual().ReplaceAllString(value[:min(len(value), maxFact)], "?")
	}

	facts := Facts{
		System:    cmp.Or(strings.Replace(values["system"], " GNU/Linux", "", 1), values["kernel"]),
		Processor: values["processor"], Hostname: values["hostname"], MachineID: values["machine-id"],
		Systemd: values["systemd"] == "yes", RootLogin: values["uid"] == "0",
		HasProgram: values["program"] == "yes", HasState: values["state"] == "yes",
	}
	if values["firewall-rules"] != "yes" {
		facts.Firewall = values["firewall"]
	}
	switch kernel := values["kernel"]; {
	case kernel == "Linux":
		facts.OS = Linux
	case kernel == "Darwin":
		facts.OS = MacOS
		facts.System = "macOS"
	case strings.Contains(kernel, "_NT-"): // Git for Windows and Cygwin bring an sh.
		facts.OS = Windows
		facts.System = "Windows"
	}
	if seconds, err := strconv.ParseUint(values["clock"], 10, 33); err == nil {
		facts.ClockAhead = time.Unix(int64(seconds), 0).Sub(now)
	}
	return facts
}

var (
	fleetID     = lazy.Regexp(`^[0-9a-f]{32}$`)
	fingerprint = lazy.Regexp(`^SHA256:[A-Za-z0-9+/]{43}$`)
)

// maxTrusted is far more signing keys than a machine needs.
const maxTrusted = 256

// ParseNode reads the output of "pace-node --describe", which has got nonce as its input.
//
// The host must prove its machine key. Otherwise a hacked birch could claim cedar's key, and cedar would be promoted or
// reported as online in birch's place.
func ParseNode(output []byte, nonce [32]byte) (Node, error) {
	var node Node
	err := json.Unmarshal(output, &node)
	isInvalid := func(text string) bool { return !fingerprint().MatchString(text) }
	if err != nil || len(node.Trusted) > maxTrusted || slices.ContainsFunc(node.Trusted, isInvalid) {
		return Node{}, errInvalidNode
	}
	if node.Key.IsZero() && node.FleetID == "" && !node.Established {
		return node, nil
	}

	if !fleetID().MatchString(node.FleetID) {
		return Node{}, errInvalidNode
	}
	message := wire.HostProofMessage(nonce, node.Key)
	if len(node.Proof) != 64 || !identity.Verify(node.Key, message, [64]byte(node.Proof)) {
		return Node{}, errors.New("it claims a machine key that it does not have")
	}
	return node, nil
}

var errInvalidNode = errors.New("its description of its node is invalid")
