package host

import "io/fs"

// keepReadable does nothing, because the service's settings are in the registry on Windows.
func (EnvFile) keepReadable(fs.FileInfo) error { return nil }
