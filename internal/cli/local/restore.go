package local

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/consensus"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/store"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/display"
	"pace-node/internal/util/suggest"
)

// CheckedBackup is a backup's file that was read to its end, and can be restored. The file must stay open.
type CheckedBackup struct {
	Preview api.RestorePreview

	position position
	plain    *io.SectionReader
	diskSize int64 // what a restore writes
}

// CheckBackupFile goes through a restore, but writes nothing.
func (m *Machine) CheckBackupFile(ctx context.Context, file *os.File, passphrase []byte) (*CheckedBackup, error) {
	var checked CheckedBackup
	var backup *statedir.Backup
	var err error
	if checked.plain, err = statedir.DecryptBackup(file, passphrase); err == nil {
		backup, err = statedir.ReadBackup(checked.stream(), func(piece []byte) error {
			checked.diskSize += diskSize(len(piece))
			return interrupted(ctx)
		})
	}
	switch {
	case errors.Is(err, statedir.ErrNewerFormat):
		return nil, host.WithFix(err, err.Error(), "Install the version that wrote the backup, or a later one.")
	case errors.Is(err, statedir.ErrBackup):
		return nil, host.WithFix(err, "the file is damaged or not a pace-node backup: "+err.Error(), useAnother)
	case err != nil:
		return nil, err
	}

	trial, err := NewRestoration(backup, m.FirstStart())
	if err != nil {
		return nil, err
	}
	checked.Preview = trial.Preview()
	checked.position = positionOf(trial.saved)
	checked.diskSize += diskSize(len(backup.State))
	return &checked, nil
}

// IsOlderThan reports whether a voter of the same fleet, at this epoch and revision, has changes that the backup lacks.
func (b *CheckedBackup) IsOlderThan(epoch, revision uint64) bool {
	return fleet.ComparePosition(b.position.epoch, b.position.revision, epoch, revision) < 0
}

// stream returns the backup from its start, without encryption.
func (b *CheckedBackup) stream() io.Reader { return io.NewSectionReader(b.plain, 0, b.plain.Size()) }

// Restore makes this machine the only voter of a backup's fleet, with a new key, if confirm returns nil.
func (m *Machine) Restore(
	ctx context.Context, file *os.File, passphrase []byte, confirm func(api.RestorePreview) error,
) (api.Done, error) {
	if err := m.checkStateDir(); err != nil {
		return api.Done{}, err
	}
	backup, err := m.CheckBackupFile(ctx, file, passphrase)
	if err != nil {
		return api.Done{}, err
	}
	if err := confirm(backup.Preview); err != nil {
		return api.Done{}, err
	}

	return m.install(ctx, installation{
		stream: backup.stream(), diskSize: backup.diskSize, start: m.FirstStart(),
		setKeys: func(home trust.Home, _ string) error { return home.ForgetFleetKeys() },
	})
}

// installation is what a restore needs.
type installation struct {
	stream   io.Reader // the backup, without encryption
	diskSize int64
	start    statedir.FirstStart
	setKeys  func(home trust.Home, fleetID string) error // decides which signing keys the new voter trusts
}

// install gives this machine the new voter's identity. It changes nothing until it has verified the whole stream.
func (m *Machine) install(ctx context.Context, in installation) (_ api.Done, err error) {
	if err := m.createServiceDir(); err != nil {
		return api.Done{}, err
	}
	var staging *statedir.Staging
	err = m.withState(func(opt statedir.Options) (err error) {
		staging, err = statedir.BeginRestore(m.Config.StateDir, opt, in.diskSize)
		return err
	})
	if errors.Is(err, statedir.ErrInUse) {
		return api.Done{}, host.WithFix(err, "the node is still running", m.stopHint())
	}
	if err != nil {
		return api.Done{}, err
	}
	defer func() {
		_ = m.withState(func(statedir.Options) error { return staging.Close() }) // The next start tries again.
		if durable.IsDiskFull(err) {
			err = host.WithFix(err, "the backup does not fit on the disk of "+m.Config.StateDir,
				"Free some space there, and restore again.")
		}
	}()

	var backup *statedir.Backup
	err = m.withState(func(statedir.Options) (err error) {
		backup, err = statedir.ReadBackup(in.stream, func(piece []byte) error {
			return cmp.Or(interrupted(ctx), store.AddPiece(staging.PiecesDir(), piece))
		})
		return err
	})
	if err != nil {
		return api.Done{}, err
	}
	restoration, err := NewRestoration(backup, in.start)
	if err != nil {
		return api.Done{}, err
	}

	// The secrets are only in memory so far. Set the keys first, so that even after a power cut, the secrets are never
	// on the disk while an old key is trusted.
	err = m.withHome(func(home trust.Home) error { return in.setKeys(home, backup.Record.FleetID) })
	if err != nil {
		return api.Done{}, err
	}
	var archive string
	err = m.withState(func(statedir.Options) (err error) {
		archive, err = restoration.Install(staging)
		return err
	})
	if err != nil {
		return api.Done{}, err
	}

	// The new key gives this machine a new id. The executor has saved the old id,
	// and would refuse any other. So delete what it has saved.
	if err := m.prepareForNewID(); err != nil {
		return api.Done{}, err
	}

	lines := slices.Concat(restoration.nextSteps(), backup.Gaps)
	if archive != "" {
		lines = append([]string{"The previous identity is archived in " + quotePath(archive) + "."}, lines...)
	}
	return api.Done{Text: strings.Join(lines, "\n")}, nil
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
	takeOver := fleet.TakeOver{OldID: backup.Record.NodeID, NewKey: key.Public(), SavedAt: backup.At}
	result, err := state.Apply(fleet.NewCommand(takeOver, key.Public().String(), start.Now.Unix()).Encode())
	if err != nil {
		return nil, err
	}
	if result.Err != "" {
		return nil, host.WithFix(statedir.ErrBackup, "cannot replace the backup's voter: "+result.Err, useAnother)
	}

	r := &Restoration{backup: *backup, key: key, saved: saved, restored: state.View()}

	// A backup has the epoch twice: in its field Epoch, and inside its state. The new record gets the field, and
	// the new store gets the state, so make the two agree.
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
		Epoch: r.saved.Epoch() + 1, Members: r.saved.Len(), Rows: countRows(r.saved),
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
		if r.backup.Secrets[secret.Digest] != nil {
			preview.Secrets = append(preview.Secrets, secret.Name)
		}
	}
	return preview
}

// countRows counts the rows that have a machine, because the others store no values. It is nil without an inventory.
func countRows(state *fleet.View) *int {
	inventory := api.InventoryStatusOf(state)
	if inventory == nil {
		return nil
	}
	return new(inventory.Rows - inventory.WithoutMachine)
}

// DescribeContents returns a text such as "3 machines and 2 rows". rows is nil for a fleet without an inventory.
func DescribeContents(machines int, rows *int) string {
	text := display.Plural(machines, "machine", "machines")
	if rows != nil {
		text += " and " + display.Plural(*rows, "row", "rows")
	}
	return text
}

// sharedAddresses is the range of RFC 6598. Tailscale and carrier-grade NAT use it for private addresses.
var sharedAddresses = netip.MustParsePrefix("100.64.0.0/10")

// settings returns the flags of pace-node that give the new voter the old voter's name and public address.
// They leave out what belongs to the old machine's own interfaces: a private address, and where a port is bound.
func (r *Restoration) settings() []string {
	flags := []string{}
	if name := r.oldVoter().Name; name != "" {
		flags = append(flags, "--name="+name)
	}

	endpoint, invalid := formation.ParseSeed(r.backup.Advertise)
	address, _ := netip.ParseAddrPort(endpoint) // zero for a DNS name
	isPrivate := address.Addr().IsPrivate() || sharedAddresses.Contains(address.Addr().Unmap())
	if invalid == nil && !isPrivate {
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

// Install completes a restore whose pieces are staged. It returns where the previous identity went, or "".
func (r *Restoration) Install(staging *statedir.Staging) (archive string, err error) {
	return staging.Install(&r.backup, r.key, func(dir string) error {
		build := consensus.Build{
			Dir:     dir,
			NodeID:  r.key.Public().MachineID(),
			FleetID: r.saved.FleetID(),
			Epoch:   r.saved.Epoch() + 1,
			Logger:  slog.New(slog.DiscardHandler),
		}
		return build.FromState(r.restored.Snapshot())
	})
}

// nextSteps tells the operator how to bring the other machines back.
func (r *Restoration) nextSteps() []string {
	old := r.oldVoter()
	key := r.key.Public().String()
	address := cmp.Or(strings.Join(voterAddresses(r.saved), " or "), "the old voter's address")

	steps := []string{
		"This machine replaces " + cmp.Or(old.Name, old.ID) + " with a new key, and is the fleet's only voter. Next:",
		"  1. Machines behind NAT look for a voter at " + address + ", and at the names in their invites.",
		"     Give this machine that address, or point such a name to it.",
		"     The old voter's service had these settings: " + cmp.Or(display.Arguments("", r.settings()), "none"),
		"  2. A backup has no trusted keys. If the fleet has a signing key, add it: pacectl trust FILE.pub",
		"  3. Start pace-node. If the old voter had a helper, set it with --provision-helper.",
		"     A backup has no helper. A fleet that had one gets no new values or certificates without it.",
		"  4. On your workstation, run: pacectl recover --confirm=" + key +
			" --via=THIS-HOST --fleet-id=" + r.saved.FleetID(),
		"     On a machine that trusts no key, also run: sudo pacectl recover --follow=" + key,
		"     If the fleet has no signing key, run only that, on each other machine.",
		"  5. Remove the machines that are gone. If you have set a helper, choose it: pacectl helper " +
			display.Argument(cmp.Or(old.Name, "VOTER")),
		"     Nothing rolls out until you run: pacectl rollout resume",
	}
	if r.saved.HasInventory() {
		steps = append(steps, "     "+suggest.RowsAfterRecovery)
	}
	return append(steps,
		"  6. Replace your unused invites, and the pins in your images. They name the old key.",
		"  7. Promote two other machines, and take a new backup.")
}
