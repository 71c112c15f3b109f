// Package workstation stores what an operator's own computer remembers about fleets, as ssh remembers host keys.
//
// A host is the ssh destination of a voter, such as admin@alder. A hacked host can claim to be in any fleet.
// So pacectl signs only for the fleet that the host named at the first connection.
package workstation

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/system/durable"
	"pace-node/internal/util/bounded"
)

// stateFormat is the format of the State's file.
const stateFormat durable.Format = 1

// maxFile limits the State's file, in bytes. That is room for thirty fleets whose signer lists are full.
const maxFile = 64 << 20

// State is the content of the file pace-node/workstation.json in the account's configuration folder.
type State struct {
	Host   string            `json:"host,omitempty"`   // the default for --via
	Spares []string          `json:"spares,omitempty"` // other voters of that fleet, for when Host does not work
	Hosts  map[string]string `json:"hosts"`            // the fleet id of each host, by Machine(host)
	Fleets map[string]Fleet  `json:"fleets"`           // by fleet id
}

// Fleet is what the workstation knows about one fleet.
type Fleet struct {
	// Serial is the version number of the last bundle or secret that this workstation signed. Serials only rise.
	Serial int64 `json:"serial,omitempty"`
	// Key is the path of the signing key, and the default for --key.
	Key string `json:"key,omitempty"`
	// Own says that the operator has saved Key for the fleet of this machine's own node.
	Own bool `json:"own,omitempty"`
	// Signers is every signed version of the signer list, so that versions that the fleet has lost can be restored.
	Signers []string `json:"signers,omitempty"`
	// SelectorSerials has a serial for each secret, by name. The serial belongs to the last selector (which machines
	// get the secret) that this workstation signed. With it, the workstation notices if a voter offers an older one.
	SelectorSerials map[string]int64 `json:"recipients,omitempty"`
	// Restored has the machine keys that "pacectl restore --to" has made, each with the Unix time of its backup.
	Restored map[string]int64 `json:"restored,omitempty"`
}

// InUse returns the hosts that commands go to, in the order in which to try them.
func (s *State) InUse() []string {
	if s.Host == "" {
		return nil
	}
	return append([]string{s.Host}, s.Spares...)
}

// Use sets the hosts that commands go to. Without any, they go to this machine's own node.
func (s *State) Use(hosts ...string) {
	s.Host = ""
	s.Spares = nil
	if len(hosts) > 0 {
		s.Host = hosts[0]
		s.Spares = hosts[1:]
	}
}

// HostsOf returns the known hosts of a fleet, sorted.
func (s *State) HostsOf(fleetID string) (hosts []string) {
	for _, host := range slices.Sorted(maps.Keys(s.Hosts)) {
		if s.Hosts[host] == fleetID {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// OwnKeys returns the signing keys that were saved for this machine's own node, by fleet id.
// That node may be hacked, and claim to be in another fleet. So a fleet with a known host never counts.
func (s *State) OwnKeys() map[string]string {
	keys := map[string]string{}
	for id, known := range s.Fleets {
		if known.Own && len(s.HostsOf(id)) == 0 {
			keys[id] = known.Key
		}
	}
	return keys
}

// Machine returns a host in lower case and without its account. So root@alder and alder share one entry in State.Hosts.
func Machine(host string) string { return strings.ToLower(host[strings.LastIndex(host, "@")+1:]) }

// Folder returns the folder that holds the State, and the signing keys that "pacectl init" has created.
func Folder() (string, error) {
	folder, err := os.UserConfigDir()
	return filepath.Join(folder, "pace-node"), err
}

func file() (string, error) {
	folder, err := Folder()
	return filepath.Join(folder, "workstation.json"), err
}

// Load reads this account's State. It is empty if there is no file yet, or no home folder.
func Load() (*State, error) {
	state := &State{}
	if path, err := file(); err == nil {
		if err := state.read(path); err != nil {
			const fix = "repair it, or rename that one file and run: pacectl use HOST --key=FILE"
			return nil, fmt.Errorf("cannot read %s: %w; %s", path, err, fix)
		}
	}

	if state.Hosts == nil {
		state.Hosts = map[string]string{}
	}
	if state.Fleets == nil {
		state.Fleets = map[string]Fleet{}
	}
	return state, nil
}

func (s *State) read(path string) error {
	// Any error means that there is no file yet. Services often inherit a HOME that they may not enter.
	if _, err := os.Stat(path); err != nil {
		return nil
	}

	data, err := bounded.ReadFile(path, maxFile)
	if err != nil {
		return err
	}
	return durable.DecodeJSON(data, stateFormat, s)
}

// Update loads the State, lets edit change it, and saves it. If edit fails, nothing is saved.
// Other commands wait meanwhile, so edit must not wait for the user or the network.
func Update(edit func(*State) error) error {
	unlock := lock()
	defer unlock()

	state, err := Load()
	if err != nil {
		return err
	}
	if err := edit(state); err != nil {
		return err
	}

	if err := state.save(); err != nil {
		return fmt.Errorf("cannot remember the fleet on this computer: %w; set HOME to a writable folder", err)
	}
	return nil
}

// lock waits until no other command updates the State. Without that, two pushes could sign the same serial.
// It ignores errors: some network file systems have no locks, and save reports a folder that cannot be written.
func lock() (unlock func()) {
	unlock = func() {}
	path, err := file()
	if err != nil {
		return unlock
	}
	_ = os.MkdirAll(filepath.Dir(path), 0o700)

	// The State's own file cannot hold the lock, because each update replaces that file.
	if release, err := durable.Lock(path + ".lock"); err == nil {
		return release
	}
	return unlock
}

func (s *State) save() error {
	path, err := file()
	if err != nil {
		return err
	}
	data, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.WriteFileAtomic(path, append(data, '\n'), 0o600, nil)
}
