package pack

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/paceyaml"
	"pace-node/internal/bundle/templates"
	"pace-node/internal/format/signed"
)

// checkedFolder is a folder that is small enough to be read.
type checkedFolder struct {
	*walkedFolder
	written paceyaml.List  // the list in pace.yaml, as people have written it
	systems signed.Scripts // the systems that the files must suit
}

// check validates the bundle as a whole: its size, its apply script, its included files and its file names.
// It returns an error only if the bundle is too large, or git fails. All other problems become obstacles.
func check(walked *walkedFolder, written paceyaml.List) (*checkedFolder, error) {
	f := &checkedFolder{walkedFolder: walked, written: written, systems: walked.systemsFor(written)}
	if err := cmp.Or(f.checkTemplateSizes(), f.checkSize()); err != nil {
		return nil, err
	}
	if err := f.git.askTheRest(); err != nil {
		return nil, cannotPack(f.folder, err)
	}
	f.checkRulesEncoding()
	if err := f.checkOtherRules(); err != nil {
		return nil, err
	}
	f.checkApply()
	f.checkIncluded()
	f.checkNames()
	return f, nil
}

// systemsFor returns the systems for which the folder has an apply script, or listed files.
func (f *walkedFolder) systemsFor(written paceyaml.List) signed.Scripts {
	systems := f.scripts
	for _, entry := range written.Files {
		systems.Windows = systems.Windows || list.IsWindowsPath(entry.To)
		systems.Unix = systems.Unix || !list.IsWindowsPath(entry.To)
	}
	if f.forRun && !systems.Windows {
		systems.Unix = true // The folder may be for any system, so shell scripts must have Unix line endings.
	}
	return systems
}

func (f *checkedFolder) hasList() bool { return len(f.written.Keys) > 0 }

// largeSize returns the bytes of all large files.
func (f *checkedFolder) largeSize() (size int64) {
	for _, entry := range f.entries {
		if f.isLarge(entry) {
			size += entry.Size
		}
	}
	return size
}

// smallSize returns the size of the files that go into the archive itself.
func (f *checkedFolder) smallSize() (size int64) {
	for _, entry := range f.entries {
		if !f.isLarge(entry) {
			size += entry.Size
		}
	}
	return size
}

func (f *checkedFolder) checkSize() error {
	if len(f.entries) > signed.MaxEntries || f.smallSize() > signed.MaxUnpacked {
		return f.archiveTooLarge(
			fmt.Sprintf("has more than %d files or %d MiB", signed.MaxEntries, signed.MaxUnpacked>>20))
	}
	// Within these limits, the large files cannot have more than signed.MaxPieces.
	if f.largeSize() > signed.MaxLarge {
		largest := largestPart(f.entries)
		return fmt.Errorf("%s has more than %d GiB, and its largest part is %s; "+
			"leave that out with %s, or let apply download it",
			f.folder, signed.MaxLarge>>30, largest, ExcludeFlag(largest))
	}
	return nil
}

// checkTemplateSizes refuses a listed template that is too large, before any file is read.
func (f *checkedFolder) checkTemplateSizes() error {
	for _, entry := range f.entries {
		tooLarge := templates.CheckSize(entry.Name, entry.Size)
		if tooLarge == nil || !strings.HasSuffix(entry.Name, list.TemplateSuffix) {
			continue
		}
		for _, written := range f.written.Files {
			if strings.HasPrefix(entry.Name+"/", sourceOf(written)+"/") {
				f.refuseEntry(written.Line, tooLarge)
				return f.obstacles
			}
		}
	}
	return nil
}

// checkApply refuses a bundle that has nothing to do on any system.
func (f *checkedFolder) checkApply() {
	if f.systems.Unix || f.systems.Windows || slices.Contains(f.written.Keys, "files") {
		return
	}

	reason := "the folder needs a list of files in pace.yaml, or this script, or for Windows apply.ps1 or apply.cmd"
	if slices.Contains(f.ignored, "apply") {
		reason = "this script is needed, but it is ignored"
	}
	for _, entry := range f.entries {
		if strings.HasPrefix(strings.ToLower(entry.Name), signed.ApplyScript) && f.looksLikeScript(entry.Name) &&
			entry.Typeflag != tar.TypeDir {
			reason += "; rename " + entry.Name
		}
	}
	f.refuse("apply", errors.New(reason))
}

// checkNames finds the names that Windows or macOS cannot store. A clash that affects only macOS is just a note,
// because the bundle may be meant for Linux alone.
func (f *checkedFolder) checkNames() {
	seen := map[string]string{} // the names so far, by their lowercase form
	for _, entry := range f.entries {
		folded := strings.ToLower(entry.Name)
		other := seen[folded]
		err := signed.CheckWindowsNames(entry)
		switch {
		case err != nil && f.systems.Windows:
			f.refuse(entry.Name, err)
		case other != "" && f.systems.Windows:
			f.refuse(entry.Name, errors.New("on Windows, it is the same file as "+other))
		case other != "":
			f.note("%s and %s differ only in case, so a Mac cannot store both", other, entry.Name)
		}
		seen[folded] = entry.Name
	}
}

func (f *checkedFolder) packsTooLarge() error {
	return f.archiveTooLarge(fmt.Sprintf("packs to more than %d MiB", signed.MaxArchive>>20))
}

// archiveTooLarge returns an error for a folder whose small files exceed a limit. It names their largest part.
func (f *checkedFolder) archiveTooLarge(problem string) error {
	largest := largestPart(slices.DeleteFunc(slices.Clone(f.entries), f.isLarge))
	if f.forRun {
		return fmt.Errorf("%s %s, and its largest part is %s; leave that out with %s, or send it with pacectl push",
			f.folder, problem, largest, ExcludeFlag(largest))
	}
	return fmt.Errorf("%s %s in small files, and their largest part is %s; "+
		"leave that out with %s, or put it into one tar file that apply unpacks",
		f.folder, problem, largest, ExcludeFlag(largest))
}

// largestPart returns the file or subfolder at the top of the folder that takes the most space.
func largestPart(entries []*tar.Header) (largest string) {
	const blockSize = 4096 // so that many small files count too

	sizes := map[string]int64{}
	for _, entry := range entries {
		top, _, _ := strings.Cut(entry.Name, "/")
		sizes[top] += entry.Size + blockSize
		if sizes[top] > sizes[largest] {
			largest = top
		}
	}
	return largest
}
