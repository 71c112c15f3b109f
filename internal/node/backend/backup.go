package backend

import (
	"context"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/formation"
)

// backupPartSize stays well below the limit of a frame, even in base64.
const backupPartSize = 512 << 10

// GetBackupPart returns a part of the fleet's state. The request for the first part chooses the revision.
func (b *Backend) GetBackupPart(ctx context.Context, _ api.Sender, r api.BackupRequest) (api.BackupPart, error) {
	switch status := b.Manager.Status(); {
	case status.Mode == formation.Learner:
		var names []string
		for _, voter := range status.OtherVoters() {
			names = append(names, status.NameOf(voter.ID))
		}
		return api.BackupPart{}, api.Refuse("this machine is a learner, which has only part of the fleet's state",
			"Run the backup on a voter: "+strings.Join(names, ", "))
	case status.Mode != formation.Voter && !status.Fleet.Established():
		// This machine is neither a learner nor a voter. So it is solitary or pending, and runs its own fleet of one.
		// A fleet is established by its first change, such as an approval, and this fleet has had no change.
		return api.BackupPart{}, api.Refuse("this machine has always been alone, so there is nothing to back up",
			"Make a backup after another machine has joined.")
	case r.Offset == 0: // Keep this state for the later parts, because the fleet may change meanwhile.
		b.repairFiles(ctx)
		r.Revision = status.Fleet.Revision()
		b.backup.Store(status.Fleet)
	}
	v := b.backup.Load()
	if v == nil || v.Revision() != r.Revision {
		return api.BackupPart{}, api.Busy("another backup has started", "Run the backup again.")
	}
	snapshot := v.Snapshot()
	rest := snapshot[min(r.Offset, uint64(len(snapshot))):]
	return api.BackupPart{
		Revision: v.Revision(), Total: uint64(len(snapshot)), Offset: r.Offset,
		Bytes: rest[:min(len(rest), backupPartSize)],
	}, nil
}

// repairFiles replaces the damaged or missing files that a backup needs. The backup itself reports any that remain.
func (b *Backend) repairFiles(ctx context.Context) {
	const timeout = 20 * time.Second // shorter than the client's
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	_ = b.Rollout.RepairSecrets(ctx)
	_ = b.Bundles.RepairRequired(ctx)
}
