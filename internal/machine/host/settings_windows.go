package host

import "io/fs"

// keepGroup does nothing, because the service's settings are in the registry on Windows.
func keepGroup(string, fs.FileInfo) error { return nil }
