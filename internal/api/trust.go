package api

// The signer list has the signing keys that the whole fleet trusts. Each change to the list is a new version, which a
// key of the previous version signs. A machine follows the list if it has accepted the latest version.

// TrustList lists the keys that may sign bundles for this machine.
type TrustList struct {
	V    int          `json:"v"`
	Keys []TrustedKey `json:"keys"`
	List string       `json:"list,omitempty"` // which version of the fleet's signer list this machine has, by id
	// OfOtherFleets has the keys that came with another fleet. They count only if this machine is in that fleet.
	OfOtherFleets []TrustedKey `json:"of_other_fleets,omitempty"`
}

// TrustedKey is an operator's public SSH key.
type TrustedKey struct {
	Fingerprint string `json:"fingerprint"` // "SHA256:…"
	Key         string `json:"key"`         // as in a .pub file
	// The field Only makes this a limited key, which signs only for the machines with these labels, as KEY=VALUE.
	Only []string `json:"only,omitempty"`
}

// SignerVersions is every signed version of the fleet's signer list, oldest first. The reader must verify them.
type SignerVersions struct {
	Versions []string `json:"versions"`
}

// SignersRequest adds one version to the fleet's signer list.
type SignersRequest struct {
	Signed string `json:"signed"`
	// Restore is set for an earlier version that the fleet has lost, for example in a recovery. If the fleet has other
	// versions with that number or a higher one, they are replaced, but only if root on the leader has allowed that.
	Restore bool `json:"restore,omitempty"`
}

// SignersSurvey says which machines report that they have the latest version of the signer list.
type SignersSurvey struct {
	Machines  int             `json:"machines"`
	Following int             `json:"following"`
	Offline   []string        `json:"offline"` // names; they follow when they return
	Behind    []MachineBehind `json:"behind"`  // online machines that do not follow; at most 100
	// PushAgain is set if a removed key has signed a push that is still some machine's target.
	PushAgain bool `json:"push_again"`
	// SetAgain names the secrets that a removed key has signed.
	SetAgain []string `json:"set_again,omitempty"`
	// ReviewLabels maps each label change that a removed key has signed to the names of its machines.
	// KEY=VALUE stands for an assigned label, and KEY- for a removed label.
	ReviewLabels map[string][]string `json:"review_labels,omitempty"`
}

// MachineBehind is an online machine that does not follow the latest signer list, or a recovery, with the reason.
type MachineBehind struct {
	Name string `json:"name"`
	Why  string `json:"why"`
}

// FleetSigners is the output of "pacectl trust --fleet".
type FleetSigners struct {
	V       int           `json:"v"`
	List    string        `json:"list,omitempty"` // the id of the latest version; absent if the fleet has no list
	Signers []FleetSigner `json:"signers"`
	SignersSurvey
	// OpenInvites has the ids of the invites that can still be used. It is only set after removing a key,
	// because such an invite may tell new machines to trust that key.
	OpenInvites []string `json:"open_invites,omitempty"`
	// SecretsInReach names the secrets that a limited key can read. It is only set after adding such a key.
	SecretsInReach []string `json:"secrets_in_reach,omitempty"`
}

// FleetSigner is a key in the fleet's signer list.
type FleetSigner struct {
	TrustedKey
	Name    string `json:"name"`
	AddedBy string `json:"added_by"` // who added this key: "alice", or "alice (removed)" once alice's key is removed
}
