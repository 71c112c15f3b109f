package host

import "io/fs"

// keepReadable does nothing, because the service's settings are in the registry on Windows.
func (EnvFile) keepReadable(fs.FileInfo) error { return nil }

func (EnvFile) checkWrite() error { return nil }

// CheckLink accepts every file, because Windows keeps the settings in the registry.
func (EnvFile) CheckLink() error { return nil }
