package statedir

// mountPoints returns nothing. On Windows, a volume is mounted with a link, which a deletion does not follow.
func mountPoints() []string { return nil }
