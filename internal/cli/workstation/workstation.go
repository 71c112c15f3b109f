// Package workstation stores what an operator's own computer remembers about fleets, as ssh remembers host keys.
//
// A hacked host can claim to be in any fleet. So pacectl signs only for the fleet that it first saw behind that host.
package workstation

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/durable"
)

// State is the content of the file pace-node/workstation.json in the account's configuration folder.
type State struct {
	Host   string            `json:"host,omitempty"`   // the default for --via
	Spares []string          `json:"spares,omitempty"` // other voters of that fleet, for when Host does not work
	Hosts  map[string]string `json:"hosts"`            // the fleet id of each host, by Machine(host)
	Fleets map[string]Fleet  `json:"fleets"`           // by fleet id
}

// Fleet is what the workstation knows about one fleet.
type Fleet struct {
	Serial int64 `json:"serial,omitempty"` // of the last bundle or secret that this workstation signed
	// Key is the path of the signing key, and the default for --key.
	Key string `json:"key,omitempty"`
	// Signers is every signed version of the signer list, so that versions that the fleet has lost can be restored.
	Signers []string `json:"signers,omitempty"`
	// Recipients has the serial of the last selector that this workstation signed for each secret, by name.
	Recipients map[string]int64 `json:"recipients,omitempty"`
}

// InUse returns the hosts that commands go to, in the order in which to try them.
func (d *State) InUse() []string {
	if d.Host == "" {
		return nil
	}
	return append([]string{d.Host}, d.Spares...)
}

// Use sets the hosts that commands go to. Without any, they go to this machine's own node.
func (d *State) Use(hosts ...string) {
	d.Host = ""
	d.Spares = nil
	if len(hosts) > 0 {
		d.Host = hosts[0]
		d.Spares = hosts[1:]
	}
}

// HostsOf returns the known hosts of a fleet, sorted.
func (d *State) HostsOf(fleetID string) (hosts []string) {
	for _, host := range slices.Sorted(maps.Keys(d.Hosts)) {
		if d.Hosts[host] == fleetID {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// Machine returns a host without its account, so that root@alder and alder must name the same fleet.
func Machine(host string) string { return strings.ToLower(host[strings.LastIndex(host, "@")+1:]) }

func file() (string, error) {
	folder, err := os.UserConfigDir()
	return filepath.Join(folder, "pace-node", "workstation.json"), err
}

// Load reads this account's State. It is empty if there is no file yet, or no home folder.
func Load() (*State, error) {
	d := &State{}
	if path, err := file(); err == nil {
		if err := d.read(path); err != nil {
			return nil, fmt.Errorf("cannot read %s: %w; repair it, or delete it and run: pacectl use HOST", path, err)
		}
	}

	if d.Hosts == nil {
		d.Hosts = map[string]string{}
	}
	if d.Fleets == nil {
		d.Fleets = map[string]Fleet{}
	}
	return d, nil
}

func (d *State) read(path string) error {
	// Any error means that there is no file yet. Services often inherit a HOME that they may not enter.
	if _, err := os.Stat(path); err != nil {
		return nil
	}

	return durable.ReadJSON(path, d)
}

// Update loads the State, lets edit change it, and saves it. If edit fails, nothing is saved.
func Update(edit func(*State) error) error {
	d, err := Load()
	if err != nil {
		return err
	}
	if err := edit(d); err != nil {
		return err
	}

	if err := d.save(); err != nil {
		return fmt.Errorf("cannot remember the fleet on this computer: %w; set HOME to a writable folder", err)
	}
	return nil
}

func (d *State) save() error {
	path, err := file()
	if err != nil {
		return err
	}
	data, err := json.MarshalIndent(d, "", "  ")
	if err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.WriteFileAtomic(path, append(data, '\n'), 0o600, nil)
}
