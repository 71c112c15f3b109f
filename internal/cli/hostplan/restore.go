package hostplan

// DecideRestore returns what "pacectl restore --to" does with its host. hasBackup says that an earlier run has restored
// the same backup there. The action is Install, Join, or Keep for such a host. Otherwise the error says why not.
// key is the fingerprint of the signing key.
func DecideRestore(host Host, fleetID, key string, hasBackup bool) (Action, error) {
	action, err := decideAction(host, fleetID, key)
	switch {
	case action != Keep:
		return action, err
	case host.Node.Learner:
		return Skip, &Refusal{host.Name + " is a learner of this fleet, and would lose its role there",
			"Name an empty host. If you have none, first run there: " + resetIdentity}
	case !hasBackup:
		return Skip, &Refusal{host.Name + " is a voter of this fleet, and its state may be newer than the backup",
			"If the other voters are lost, run there: sudo pacectl recover. To use the backup, name an empty host."}
	}
	return Keep, nil
}

// RestoreWarnings returns what the operator should know before a backup is restored on a host, in sentences.
func RestoreWarnings(host Host, action Action) []string {
	// A reset keeps the trusted keys, and no push runs without one.
	mayHaveFiles := len(host.Node.Trusted) > 0 || host.Node.HasOtherKeys
	if action == Keep || !mayHaveFiles {
		return nil
	}
	return []string{host.Name + " loses any role that it had: it gets the old voter's name and labels, and gives up " +
		"the files of its earlier pushes. Prefer an empty host."}
}
