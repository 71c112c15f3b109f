package backend

import (
	"context"
	"errors"
	"path/filepath"

	"pace-node/internal/api"
	"pace-node/internal/formation"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/membership/recovery"
	"pace-node/internal/util/suggest"
)

// Leave takes this machine out of its fleet, or stops it from joining one.
// It keeps the machine's values unless r says otherwise, because other programs may read their certificate there.
func (b *Backend) Leave(ctx context.Context, _ api.Sender, r api.LeaveOptions) (api.Done, error) {
	hadValues := b.ProvisionAgent.HasFiles()
	text, err := b.leave(ctx, r, hadValues)
	if err != nil || !r.DeleteValues {
		return b.done(text, err)
	}

	// Delete it only now, because the fleet may refuse to let the machine go, or deliver another answer meanwhile.
	if err := errors.Join(b.ProvisionAgent.Delete(ctx), b.RolloutAgent.DeleteHelperFiles(ctx)); err != nil {
		return api.Done{}, api.Busy("this machine is in no fleet now, but cannot delete its values: "+
			err.Error(), "Fix that, and run this command again.")
	}
	if hadValues {
		text += "\nThe machine's values are deleted, but not the copies that services have got."
	}
	return b.done(text, nil)
}

func (b *Backend) leave(ctx context.Context, r api.LeaveOptions, hasValues bool) (text string, err error) {
	// Always drop a stored invite, so that the machine does not join with it afterwards.
	// If the machine is still alone, that is all there is to undo: its own fleet of one stays.
	hadInvite, err := b.Finder.DropInvite()
	if err != nil {
		return "", err
	}
	if hadInvite && b.Manager.Status().Mode == formation.Solitary {
		return "This machine has discarded its invite.", nil
	}

	var aboutValues string
	if hasValues && !r.DeleteValues {
		aboutValues = "\nThe machine's values stay in " + filepath.Join(b.Env.Dir.Path(), statedir.ProvisionedDir) +
			", and beside the last bundle. They may hold a password or a key. To delete them, run: " +
			suggest.Command("sudo pacectl leave --secret-files=delete")
	}
	if settings := b.Env.Settings.Provision; hasValues && (settings.Helper != "" || settings.Default != "") {
		aboutValues += "\nThis machine's own helper runs again only after pacectl helper VOTER, " +
			"or in a fleet that it joins."
	}
	return recovery.Leave(ctx, b.Manager, b.Leader, r.Force, aboutValues)
}
