package api

// RestorePreview describes a backup before it is restored.
type RestorePreview struct {
	V       int    `json:"v"`
	FleetID string `json:"cluster"`
	At      int64  `json:"at"`      // Unix seconds; when it was written
	Version string `json:"version"` // of the program that wrote it
	Epoch   uint64 `json:"epoch"`   // how often the fleet has been recovered, including this restore

	// These describe the voter on which the backup was made. The restored voter takes its place.
	Name     string            `json:"name"`
	ID       string            `json:"id"`
	Labels   map[string]string `json:"labels,omitempty"`
	Settings []string          `json:"settings"` // flags of pace-node with its name and its public address

	// Machines behind NAT look for the restored voter at these addresses, and at the names in their invites.
	VoterAddresses []string `json:"voter_addresses"`

	Members int      `json:"machines"`
	Pushes  []int    `json:"pushes"`  // the numbers of those whose bundle is in the backup
	Secrets []string `json:"secrets"` // the names of those whose value is in the backup
	// Rows counts the rows of the inventory whose values are in the backup. It is absent if there is no inventory.
	Rows *int `json:"rows,omitempty"`

	Gaps       []string `json:"gaps"`       // what the backup lacks, and what to do about it after a restore
	Incomplete bool     `json:"incomplete"` // its voter lacked a file, so another voter may make a better backup
}
