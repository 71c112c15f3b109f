package local

import (
	"cmp"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/consensus"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
)

// Restore makes this machine the only voter of a backup's fleet, with a new key, if confirm returns nil.
func (m *Machine) Restore(file string, passphrase []byte,
	confirm func(api.RestorePreview) error) (api.Done, error) {
	if err := m.checkStateDir(); err != nil {
		return api.Done{}, err
	}
	backup, err := OpenBackup(file, passphrase)
	if err != nil {
		return api.Done{}, err
	}

	restoration, err := NewRestoration(backup, m.FirstStart())
	if err != nil {
		return api.Done{}, err
	}
	if err := confirm(restoration.Preview()); err != nil {
		return api.Done{}, err
	}

	archive, err := m.install(restoration, executor.Home.ForgetFleetKeys)
	if err != nil {
		return api.Done{}, err
	}

	lines := slices.Concat(restoration.nextSteps(), backup.Gaps)
	if archive != "" {
		lines = append([]string{"The previous identity is archived in " + quotePath(archive) + "."}, lines...)
	}
	return api.Done{Text: strings.Join(lines, "\n")}, nil
}

// install gives this machine the new voter's identity. It returns where the previous one went, or "".
//
// setKeys runs first. So even after a power cut, the fleet's secrets are never here while an old key is trusted.
func (m *Machine) install(restoration *Restoration, setKeys func(executor.Home) error) (archive string, err error) {
	if err := m.createServiceDir(); err != nil {
		return "", err
	}
	err = m.withState(m.checkUnused) // A refused restore must leave the keys alone.
	if err == nil {
		err = m.withHome(setKeys)
	}
	if err == nil {
		err = m.withState(func(opt statedir.Options) (err error) {
			archive, err = restoration.Install(m.Config.StateDir, opt)
			return err
		})
	}
	if errors.Is(err, statedir.ErrInUse) {
		return "", host.WithFix(err, "the node is still running", m.stopHint())
	}
	if err != nil {
		return "", err
	}

	// The new key gives this machine a new id. The part of pace-node that runs bundles as root has saved the old id,
	// and would refuse any other. So delete what it has saved.
	return archive, m.forgetIdentity()
}

// checkUnused fails if the node runs, or is in a fleet. It creates the state directory if that is missing.
func (m *Machine) checkUnused(opt statedir.Options) error {
	dir, err := statedir.Open(m.Config.StateDir, opt)
	if err != nil {
		return err
	}
	defer dir.Close()

	record, _, err := statedir.Peek(m.Config.StateDir)
	if err != nil && !errors.Is(err, statedir.ErrEmpty) {
		return err
	}
	return statedir.CheckNotInFleet(record)
}

// OpenBackup reads and decrypts a backup's file.
func OpenBackup(file string, passphrase []byte) (*statedir.Backup, error) {
	encrypted, err := statedir.ReadBackup(file)
	if err != nil {
		return nil, err
	}
	return statedir.OpenBackup(encrypted, passphrase)
}

// Restoration is a valid backup, and the new voter that replaces the voter on which the backup was made.
//
// Each restore or recovery raises the fleet's epoch by one. So the epoch tells the restored fleet from the old one.
type Restoration struct {
	backup   statedir.Backup
	key      identity.PrivateKey // of the new voter
	saved    *fleet.View         // the state in the backup
	restored *fleet.View         // the same, with the new voter in place of the old one
}

// NewRestoration validates a backup, and creates the new voter's key. It writes nothing.
// start supplies the random bytes for that key, and the current time.
func NewRestoration(backup *statedir.Backup, start statedir.FirstStart) (*Restoration, error) {
	saved, err := checkBackup(backup)
	if err != nil {
		return nil, err
	}
	state, err := fleet.Restore(backup.State)
	if err != nil {
		return nil, err
	}

	var seed [32]byte
	start.Entropy(seed[:])
	key := identity.NewPrivateKey(seed)
	// TakeOver gives the old voter's place to the new key, and revokes the old key. backup.At is the backup's time.
	result, err := state.Apply(fleet.TakeOver(backup.Record.NodeID, key.Public(), backup.At, start.Now.Unix()).Encode())
	if err != nil {
		return nil, err
	}
	if result.Err != "" {
		return nil, host.WithFix(statedir.ErrBackup, "cannot replace the backup's voter: "+result.Err, useAnother)
	}

	r := &Restoration{backup: *backup, key: key, saved: saved, restored: state.View()}

	// A backup has the epoch twice: in its field Epoch, and inside its state. statedir.Restore reads the field, and
	// Install reads the state, so make the two agree.
	r.backup.Epoch = saved.Epoch()

	// The new voter keeps dialing the addresses of the backup's voters. Say one of them, birch, comes back later.
	// The new voter then shows birch what the operator has signed with "pacectl recover --confirm", and birch follows.
	r.backup.Record.FormerAddresses = slices.Concat(voterAddresses(saved), backup.Record.FormerAddresses)

	// A new machine's clock may not be set yet, but a restore always comes after its backup.
	r.backup.Record.RestoredAt = max(start.Now.Unix(), backup.At)
	return r, nil
}

func voterAddresses(state *fleet.View) (addresses []string) {
	for _, voter := range state.Voters() {
		if wire.ValidEndpoint(voter.Endpoints.Fleet) {
			addresses = append(addresses, voter.Endpoints.Fleet)
		}
	}
	return addresses
}

// oldVoter returns the machine on which the backup was made.
func (r *Restoration) oldVoter() fleet.Member {
	old, _ := r.saved.Member(r.backup.Record.NodeID) // NewRestoration has checked that it is a member.
	return old
}

// Preview says what the backup holds and lacks.
func (r *Restoration) Preview() api.RestorePreview {
	old := r.oldVoter()
	preview := api.RestorePreview{
		V: api.DocumentVersion, FleetID: r.saved.FleetID(), At: r.backup.At, Version: r.backup.Version,
		Epoch: r.saved.Epoch() + 1, Members: r.saved.Len(),
		Name: old.Name, ID: old.ID, Labels: old.Labels, Settings: r.settings(),
		VoterAddresses: append([]string{}, voterAddresses(r.saved)...),
		Pushes:         []int{}, Secrets: []string{},
		Gaps: append([]string{}, r.backup.Gaps...), Incomplete: r.backup.Incomplete,
	}

	ofOperators, ofLimitedKeys := currentPushes(r.saved)
	for _, push := range slices.Concat(ofOperators, ofLimitedKeys) {
		if slices.Contains(r.backup.Bundles, push.Digest) {
			preview.Pushes = append(preview.Pushes, push.Number)
		}
	}
	slices.Sort(preview.Pushes)

	for _, secret := range r.saved.Secrets() {
		if r.backup.Files[statedir.SecretsDir+"/"+secret.Digest] != nil {
			preview.Secrets = append(preview.Secrets, secret.Name)
		}
	}
	return preview
}

// settings returns the flags of pace-node that give the new voter the old voter's name and public address.
// They leave out what belongs to the old machine's own interfaces: a private address, and where a port is bound.
func (r *Restoration) settings() []string {
	flags := []string{}
	if name := r.oldVoter().Name; name != "" {
		flags = append(flags, "--name="+name)
	}

	endpoint, invalid := formation.ParseSeed(r.backup.Advertise)
	address, _ := netip.ParseAddrPort(endpoint) // zero for a DNS name
	if invalid == nil && !address.Addr().IsPrivate() {
		flags = append(flags, "--advertise="+r.backup.Advertise)
	}

	if _, port, err := net.SplitHostPort(r.backup.Listen); err == nil {
		flags = append(flags, "--listen=:"+port)
	}
	if _, port, err := net.SplitHostPort(r.backup.ListenPublic); err == nil {
		flags = append(flags, "--listen-public=:"+port)
	}
	return flags
}

// Install writes a state directory. It returns where the previous identity went, or "" if there was none.
func (r *Restoration) Install(stateDir string, opt statedir.Options) (archive string, err error) {
	return statedir.Restore(stateDir, opt, &r.backup, r.key, func(dir string) error {
		store := consensus.Build{
			Dir:     dir,
			NodeID:  r.key.Public().MachineID(),
			FleetID: r.saved.FleetID(),
			Epoch:   r.saved.Epoch() + 1,
			Logger:  slog.New(slog.DiscardHandler),
		}
		return store.FromState(r.restored.Snapshot())
	})
}

// nextSteps tells the operator how to bring the other machines back.
func (r *Restoration) nextSteps() []string {
	old := r.oldVoter()
	key := r.key.Public().String()
	address := cmp.Or(strings.Join(voterAddresses(r.saved), " or "), "the old voter's address")

	return []string{
		"This machine replaces " + cmp.Or(old.Name, old.ID) + " with a new key, and is the fleet's only voter. Next:",
		"  1. Machines behind NAT look for a voter at " + address + ", and at the names in their invites.",
		"     Give this machine that address, or point such a name to it.",
		"     The old voter's service had these settings: " + cmp.Or(strings.Join(r.settings(), " "), "none"),
		"  2. A backup has no trusted keys. Add yours: pacectl trust FILE.pub",
		"  3. Start pace-node.",
		"  4. On your workstation, run: pacectl recover --confirm=" + key +
			" --via=THIS-HOST --fleet-id=" + r.saved.FleetID(),
		"     On a machine that trusts no key, also run: sudo pacectl recover --follow=" + key,
		"  5. Remove the machines that are gone. Nothing rolls out until you run: pacectl rollout resume",
		"  6. Replace your unused invites, and the pins in your images. They name the old key.",
		"  7. Promote two other machines, and take a new backup.",
	}
}
