package local

// This file chooses the files that go into a backup, which has room for only so many bytes.
// A limited key is a signing key that works only for some machines, such as a CI pipeline's key.

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/store"
)

// FillBackup adds the secrets, and the pushes that machines have or should have, from the state directory dir.
// It describes all that the backup lacks in backup.Gaps.
//
// complete is false if this voter lacks a file, so that another voter may make a better backup. Large files that do not
// fit do not count, and nor do the pushes of limited keys. Otherwise a thief with a limited key could fail all backups.
func FillBackup(backup *statedir.Backup, dir string, view *fleet.View) (complete bool, err error) {
	ofOperators, ofLimitedKeys := currentPushes(view)
	f := filling{backup: backup, dir: dir, complete: true}

	// What cannot be left out gets room first.
	for _, push := range ofOperators {
		if err := f.addBundle(push); err != nil {
			return false, fmt.Errorf("cannot add the bundle to the backup: %w", err)
		}
	}
	if err := f.addSecrets(view.Secrets()); err != nil {
		return false, err
	}
	for _, push := range ofOperators {
		if err := f.addLargeFiles(push); err != nil {
			return false, fmt.Errorf("cannot add the large files of #%d to the backup: %w", push.Number, err)
		}
	}

	var leftOut []string
	for _, push := range ofLimitedKeys {
		if err := f.addWholePush(push); err != nil {
			leftOut = append(leftOut, fmt.Sprint("#", push.Number))
		}
	}
	if len(leftOut) > 0 {
		f.noteGap("The backup lacks these pushes of limited keys, so repeat them after a restore: %s.",
			strings.Join(leftOut, ", "))
	}
	return f.complete, nil
}

// currentPushes returns the pushes that machines have or should have. The smallest come first, so that one push with a
// video does not take the room of several others.
func currentPushes(view *fleet.View) (ofOperators, ofLimitedKeys []fleet.Push) {
	if view.Rollout() == nil {
		return nil, nil
	}

	bySize := func(a, b fleet.Push) int { return cmp.Compare(a.TotalSize(), b.TotalSize()) }
	for _, push := range slices.SortedStableFunc(slices.Values(view.CurrentPushes()), bySize) {
		if push.Limited {
			ofLimitedKeys = append(ofLimitedKeys, push)
		} else {
			ofOperators = append(ofOperators, push)
		}
	}
	return ofOperators, ofLimitedKeys
}

// filling is the state of FillBackup.
type filling struct {
	backup   *statedir.Backup
	dir      string
	complete bool
}

func (f *filling) noteGap(format string, args ...any) {
	f.backup.Gaps = append(f.backup.Gaps, fmt.Sprintf(format, args...))
}

// pushAgain tells the operator what to do if a backup lacks a push, or its large files.
const pushAgain = "After a restore, push the same folder to the same machines again: pacectl push FOLDER."

// addBundle adds the bundle's file of an operator's push, or notes that this voter lacks it.
func (f *filling) addBundle(push fleet.Push) error {
	err := f.addFileOf(push)
	if errors.Is(err, fs.ErrNotExist) {
		f.complete = false
		f.noteGap("The backup lacks #%d, because its voter had no undamaged copy. %s", push.Number, pushAgain)
		return nil
	}
	return err
}

// addSecrets adds each secret's signed file, or notes that this voter lacks it.
func (f *filling) addSecrets(secrets []fleet.Secret) error {
	var missing []string
	for _, secret := range secrets {
		if secret.Removed() {
			continue
		}

		err := f.backup.AddFile(f.dir, statedir.SecretsDir, secret.Digest)
		if errors.Is(err, fs.ErrNotExist) {
			missing = append(missing, secret.Name)
		} else if err != nil {
			return fmt.Errorf("cannot add the secret %s to the backup: %w", secret.Name, err)
		}
	}

	if len(missing) > 0 {
		f.complete = false
		f.noteGap("The backup lacks these secrets, so set them again after a restore: %s.", strings.Join(missing, ", "))
	}
	return nil
}

// addLargeFiles adds the large files of an operator's push, or notes why they are left out.
func (f *filling) addLargeFiles(push fleet.Push) error {
	files, err := f.largeFiles(push)
	if err != nil || len(files) == 0 {
		return err
	}

	var reason string
	switch err := f.addPieces(signed.PiecesOf(files)); {
	case errors.Is(err, statedir.ErrNoRoom):
		reason = "they do not fit"
	case errors.Is(err, fs.ErrNotExist):
		f.complete = false
		reason = "its voter had no undamaged copy"
	default:
		return err
	}
	f.noteGap("The backup lacks the large files of #%d, because %s: %s. %s",
		push.Number, reason, nameLargest(files), pushAgain)
	return nil
}

// addWholePush adds the bundle's file of a push, and then its large files.
func (f *filling) addWholePush(push fleet.Push) error {
	if err := f.addFileOf(push); err != nil {
		return err
	}
	files, err := f.largeFiles(push)
	if err != nil || len(files) == 0 {
		return err
	}
	return f.addPieces(signed.PiecesOf(files))
}

// largeFiles returns the large files of a push. It returns none if the backup lacks the bundle's file.
func (f *filling) largeFiles(push fleet.Push) ([]signed.LargeFile, error) {
	if !slices.Contains(f.backup.Bundles, push.Digest) {
		return nil, nil
	}
	contents, err := store.ReadContents(f.piecesDir(), push.Bundle)
	return contents.Large, err
}

// addFileOf adds the bundle's file of a push. The error wraps fs.ErrNotExist if that is missing or damaged.
func (f *filling) addFileOf(push fleet.Push) error {
	contents, err := store.ReadContents(f.piecesDir(), push.Bundle)
	if err != nil {
		return err
	}
	if err := f.addPieces(contents.WithoutLarge()); err != nil {
		return err
	}
	f.backup.Bundles = append(f.backup.Bundles, push.Digest)
	return nil
}

func (f *filling) piecesDir() string { return filepath.Join(f.dir, statedir.PiecesDir) }

func (f *filling) addPieces(pieces signed.Pieces) error {
	read := func(piece signed.Piece) ([]byte, error) { return store.ReadPiece(f.piecesDir(), piece) }
	return f.backup.AddPieces(pieces, read)
}

// nameLargest names the few largest files, such as: "intro.mp4" (5200 MB), "setup.msi" (80 MB), and 2 more.
func nameLargest(files []signed.LargeFile) string {
	const maxNamed = 5
	const megabyte = 1_000_000
	slices.SortStableFunc(files, func(a, b signed.LargeFile) int {
		return cmp.Compare(b.Pieces.Size(), a.Pieces.Size())
	})

	var names []string
	for _, file := range files[:min(len(files), maxNamed)] {
		names = append(names, fmt.Sprintf("%q (%d MB)", file.Name, (file.Pieces.Size()+megabyte-1)/megabyte))
	}
	if others := len(files) - len(names); others > 0 {
		names = append(names, fmt.Sprintf("and %d more", others))
	}
	return strings.Join(names, ", ")
}
