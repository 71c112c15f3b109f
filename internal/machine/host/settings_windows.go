package host

import "io/fs"

// keepOwner does nothing, because the service's settings are in the registry on Windows.
func keepOwner(string, fs.FileInfo) error { return nil }
