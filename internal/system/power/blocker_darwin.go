package power

// findBlocker describes the work that a reboot would interrupt, or returns "".
func findBlocker() (string, error) { return blockerOnMac(query) }
