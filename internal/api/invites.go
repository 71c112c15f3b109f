package api

// InviteList is the answer of ListInvites: the invites that are neither expired nor revoked, oldest first.
type InviteList struct {
	V       int            `json:"v"`
	Invites []InviteStatus `json:"invites"`
}

// InviteStatus describes an invite without its secret.
type InviteStatus struct {
	ID      string `json:"id"`
	Expires int64  `json:"expires"` // Unix seconds
	Uses    int    `json:"uses"`    // how many machines may use it in all
	Used    int    `json:"used"`

	Voters       int `json:"voters"`        // how many machines that it names are still voters; with 0, nobody can join
	FormerVoters int `json:"former_voters"` // how many are not

	Labels map[string]string `json:"labels,omitempty"` // assigned to each machine that joins with it
}

// NewInvite is what pacectl invite prints.
type NewInvite struct {
	V      int    `json:"v"`
	ID     string `json:"id"`
	Invite string `json:"invite"`         // pace1-…, a secret
	Key    string `json:"key,omitempty"`  // fingerprint of the key to trust
	List   string `json:"list,omitempty"` // id of the version of the signer list

	Expires int64    `json:"expires"`           // Unix seconds, by the leader's clock
	Secrets []string `json:"secrets,omitempty"` // the names of those that its labels grant now
}
