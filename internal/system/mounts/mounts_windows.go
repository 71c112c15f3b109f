package mounts

// Points returns nothing. On Windows, a volume is mounted with a link, which a deletion does not follow.
func Points() []string { return nil }
