//go:build unix

package darwin

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"
)

const (
	maxLogSize = 10 << 20
	logCopies  = 5
)

// startLogRotation rotates the log now, and then every hour.
// It waits for the first rotation, because a node that fails at each start also fills the log.
func startLogRotation(path string) {
	rotate := func() {
		if err := rotateLog(path); err != nil {
			fmt.Fprintln(os.Stderr, "pace-node: cannot rotate the log:", err)
		}
	}

	rotate()
	go func() {
		for range time.Tick(time.Hour) {
			rotate()
		}
	}()
}

// rotateLog copies a large log, and truncates it. Lines that are written in between are lost.
// Renaming would not work, because launchd keeps the file open.
func rotateLog(path string) error {
	info, err := os.Lstat(path) // A link counts with its own small size, so it is never rotated.
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || info.Size() <= maxLogSize {
		return err
	}

	// If the copy fails, the disk is probably full. Then keep the log until it is far too large.
	err = archiveLog(path)
	if err != nil && info.Size() <= logCopies*maxLogSize {
		return err
	}
	return errors.Join(err, os.Truncate(path, 0))
}

// archiveLog compresses the log to PATH.0.gz. It renumbers the older copies, and drops the oldest.
func archiveLog(path string) error {
	staged := path + ".new"
	defer os.Remove(staged)
	if err := compress(path, staged); err != nil {
		return err
	}

	for number := logCopies - 1; number > 0; number-- {
		err := os.Rename(copyName(path, number-1), copyName(path, number))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return os.Rename(staged, copyName(path, 0))
}

func copyName(path string, number int) string { return fmt.Sprintf("%s.%d.gz", path, number) }

func compress(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()

	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	compressor := gzip.NewWriter(target)
	_, err = io.Copy(compressor, source)
	return errors.Join(err, compressor.Close(), target.Close())
}
