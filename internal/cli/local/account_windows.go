package local

import "errors"

// The Windows service runs as LocalSystem, so there is no less privileged account to switch to.

func ownsPathOrAncestor(int, string) bool { return false }

func runAs(int, int, func() error) error { return errors.ErrUnsupported }

func othersCanChange(string) bool { return false }
