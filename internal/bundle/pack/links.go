package pack

// This file refuses a folder whose path leads through a symbolic link that a commit can change.

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// errUncheckedLink means that git cannot say whether it tracks a link.
var errUncheckedLink = errors.New("a link in a checkout that git cannot read")

// CheckPath fails if a path, as the operator has typed it, leads through a symbolic link that git tracks, or may track.
// Whoever can commit could point that link at any of the operator's private folders.
// Call CheckPath before reading a file of a folder to push.
func CheckPath(typed string) error {
	absolute, err := absolutePath(typed)
	if err != nil {
		return err
	}
	return refuseTrackedLinks(absolute, maxLinks)
}

// refuseTrackedLinks does the work of CheckPath. It checks each part of the path, and then the target of each link.
func refuseTrackedLinks(typed string, linksLeft int) error {
	if linksLeft < 0 {
		return errors.New("its path has too many links")
	}

	parent := ""
	for part := range strings.SplitAfterSeq(filepath.ToSlash(typed), "/") {
		name := strings.TrimSuffix(part, "/")
		if target, err := os.Readlink(parent + name); err == nil {
			tracked, err := isTracked(parent+".", name)
			if err != nil {
				return fmt.Errorf("%s is %w (%w); name the folder itself", parent+name, errUncheckedLink, err)
			}
			if tracked {
				return fmt.Errorf("%s is a link in git, so a commit can make it lead anywhere; name the folder itself",
					parent+name)
			}
			if !filepath.IsAbs(target) {
				target = parent + target
			}
			if err := refuseTrackedLinks(target, linksLeft-1); err != nil {
				return err
			}
		}
		parent += part
	}
	return nil
}

// isTracked reports whether git tracks the file with this name in folder.
// It ignores upper and lower case, and how accents are stored, because the file system of a Mac usually does.
func isTracked(folder, name string) (bool, error) {
	r, ok, err := checkoutAround(folder)
	if !ok {
		return false, err
	}
	tracked, err := r.list("ls-files", "-z")
	isSame := func(file string) bool { return strings.EqualFold(joinAccents(file), joinAccents(name)) }
	return slices.ContainsFunc(tracked, isSame), err
}
