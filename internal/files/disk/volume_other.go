//go:build unix && !darwin

package disk

import "os"

// checkVolume only matters on macOS. Here, a file's owner and mode show who can read it.
func checkVolume(*os.File) error { return nil }

// readMacACL only matters on macOS. Here, a file's mode limits its ACL.
func readMacACL(*os.File) ([]byte, error) { return nil, nil }
