package statedir

// MountPoints returns nothing. On Windows, a volume is mounted with a link, which a deletion does not follow.
func MountPoints() []string { return nil }
