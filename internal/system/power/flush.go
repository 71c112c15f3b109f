package power

import (
	"errors"
	"fmt"
	"time"
)

// flushTimeout limits the wait for a disk that hangs. A slow disk needs far less to write all of a system's cache.
const flushTimeout = 5 * time.Minute

// Flush writes all cached data to the local disks, so that it survives a power cut.
//
// Unlike sync(2), Flush skips network mounts. Flushing a mount whose server is down hangs, and cannot be interrupted.
// Flush also skips what this account may not flush. An error means that a disk has failed, is full or hangs.
func (System) Flush() error { return flushAll(localVolumes(), flushVolume) }

// flushAll flushes all volumes at once, so that a bad one does not keep the others waiting.
func flushAll(volumes []string, flush func(volume string) error) error {
	results := make([]chan error, len(volumes))
	for i, volume := range volumes {
		results[i] = make(chan error, 1)
		go func() { results[i] <- flush(volume) }()
	}

	timeout := time.After(flushTimeout)
	var failures error
	for i, volume := range volumes {
		select {
		case err := <-results[i]:
			if isDiskError(err) { // Other errors, such as missing permissions, only skip the volume.
				failures = errors.Join(failures, fmt.Errorf("%s: %w", volume, err))
			}
		case <-timeout:
			return fmt.Errorf("%s did not answer within %s", volume, flushTimeout)
		}
	}
	return failures
}
