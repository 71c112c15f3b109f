// Package pack turns an operator's folder, usually a git checkout, into the archive of a bundle. It runs on the
// operator's workstation.
package pack

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/paceyaml"
	"pace-node/internal/bundle/templates"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
)

// Packed is a folder that is ready to be signed.
type Packed struct {
	Archive []byte       // a tar.gz; the same files always give the same bytes
	Origin  fleet.Origin // the folder's git commit; the author is not filled in
	Ignored []string     // paths left out by git or Filter.Exclude; a folder's name ends with a slash
	Forced  []string     // paths that git ignores, but that Filter.Include has packed anyway
	Absent  []string     // tracked files that are missing unnoticed by git status, as in a sparse checkout
	Notes   []string     // messages about things that the operator may not expect
	List    *list.List   // the files that the bundle places; nil if pace.yaml has no list
	Lines   []int        // for each entry of List, its line in pace.yaml

	// NoInterpreter lists the Unix scripts without a #! line. Folder packs them anyway, so the caller must refuse.
	NoInterpreter Obstacles

	folder string
	places map[signed.Piece]place // for ReadPiece
}

// Obstacles is an error that lists everything that keeps a folder from being packed, as "NAME: reason".
type Obstacles []string

func (o Obstacles) Error() string { return strings.Join(o, "\n") }

// Folder packs a folder, without .git and without what git ignores. The filter can exclude or include further paths.
// The error is Obstacles if files of the folder are the cause.
func Folder(folder string, filter Filter) (*Packed, error) {
	return ForOperator(context.Background(), folder, filter, Operator{})
}

// Operator connects packing to a person and a fleet. Each function may be nil.
type Operator struct {
	// Progress is called often, with the bytes of large files that are left.
	Progress func(left int64)
	// FindID returns the id of a machine that an entry's "only" names. Without it, the name must be an id.
	FindID func(name string) (string, error)
}

// ForOperator is Folder for a caller that a person waits for. Large files can take minutes, so it ends with ctx.
func ForOperator(ctx context.Context, folder string, filter Filter, operator Operator) (*Packed, error) {
	p := newPacker(ctx, folder, filter)
	p.progress = operator.Progress
	p.findID = operator.FindID
	return p.pack()
}

// ForRun packs a folder for "pacectl run --folder". Unlike Folder, it accepts a folder without an apply script,
// and the archive holds the content of every file, however large.
func ForRun(folder string, filter Filter) (*Packed, error) {
	p := newPacker(context.Background(), folder, filter)
	p.forRun = true
	return p.pack()
}

// packer holds the state of packing one folder.
type packer struct {
	Packed // the result
	review // the findings about the files' content; see review.go

	ctx        context.Context
	filter     Filter
	knowsModes bool                              // this system has Unix file modes
	forRun     bool                              // see ForRun
	progress   func(left int64)                  // may be nil
	findID     func(name string) (string, error) // may be nil

	hasList   bool
	written   paceyaml.List
	listSize  int64                 // about the bytes of the entries with from, so far
	renderer  *templates.Renderer   // checks the templates
	typos     []paceyaml.Typo       // that no file has mentioned so far
	untreated map[string]bool       // the files that look like templates, but are none
	templates map[string][]byte     // the content of each template, by name
	large     map[string]list.Large // by name; only filled if there is a list

	typed     string          // the folder as the operator named it, with forward slashes
	matched   map[string]bool // the patterns of Exclude that have matched
	included  map[string]bool // the patterns of Include that have matched
	root      *os.Root        // reads files, and follows no link out of the folder
	git       checkout
	entries   []*tar.Header
	scripts   signed.Scripts // the systems for which the folder has an apply script, or listed files
	obstacles Obstacles
	uncut     int64 // the bytes of large files that are not read yet
	unpacked  int64 // the bytes of content in the archive so far
}

func newPacker(ctx context.Context, folder string, filter Filter) *packer {
	return &packer{
		Packed: Packed{folder: folder, places: map[signed.Piece]place{}},
		ctx:    ctx, filter: filter, knowsModes: runtime.GOOS != "windows",
		templates: map[string][]byte{}, large: map[string]list.Large{}, untreated: map[string]bool{},
	}
}

func (p *packer) pack() (*Packed, error) {
	if err := p.prepare(); err != nil {
		return nil, fmt.Errorf("cannot pack %s: %w", p.folder, err)
	}
	defer p.root.Close()

	if err := fs.WalkDir(os.DirFS(p.folder), ".", p.visit); err != nil {
		return nil, fmt.Errorf("cannot pack %s: %w", p.folder, err)
	}
	p.readList()
	if err := p.checkWhole(); err != nil {
		return nil, err
	}

	// Write the archive even if there are obstacles already. Writing reads each file, which may find more obstacles.
	if err := p.writeArchive(); err != nil {
		return nil, fmt.Errorf("cannot pack %s: %w", p.folder, err)
	}
	p.reviewEntries()
	if len(p.obstacles) > 0 {
		slices.Sort(p.obstacles)
		return nil, p.obstacles
	}
	if len(p.Archive) > signed.MaxArchive || p.unpacked > signed.MaxUnpacked {
		return nil, p.archiveTooLarge(fmt.Sprintf("packs to more than %d MiB", signed.MaxArchive>>20))
	}
	p.reviewUnwatched()
	p.noteSurprises()
	return new(p.Packed), nil // A copy, so that the packer's memory is freed during a long upload.
}

func (p *packer) prepare() (err error) {
	p.typed = path.Clean(filepath.ToSlash(p.folder))
	p.matched = map[string]bool{}
	p.included = map[string]bool{}
	p.startable = map[string]bool{}
	if p.filter, err = p.filter.clean(); err != nil {
		return err
	}

	if err := CheckPath(p.folder); err != nil {
		return err
	}
	if p.folder, err = realPath(p.folder); err != nil {
		return err
	}
	if _, err := os.ReadDir(p.folder); err != nil { // Fail early unless this is a readable folder.
		return err
	}
	if p.Origin, err = p.git.open(p.folder); err != nil {
		return err
	}
	p.root, err = os.OpenRoot(p.folder)
	return err
}

// absolutePath returns an absolute path in which no link is resolved, not even a link in the working directory's path.
func absolutePath(folder string) (string, error) {
	if runtime.GOOS == "windows" || filepath.IsAbs(folder) {
		return filepath.Abs(folder)
	}
	workingDir, err := os.Getwd()
	return workingDir + "/" + folder, err // filepath.Abs would resolve ".." by the text, which is wrong after a link.
}

// realPath returns an absolute path without links. It also resolves the links in the working directory's path.
// Otherwise a search for .git in the parent folders would visit the parents of a link, and miss the checkout.
func realPath(folder string) (string, error) {
	absolute, err := absolutePath(folder)
	if err != nil {
		return folder, err
	}

	real, err := filepath.EvalSymlinks(absolute)
	if err != nil {
		return folder, err
	}
	return real, nil
}

// refuse records why a file cannot be packed. Packing goes on, so that the operator sees all obstacles at once.
func (p *packer) refuse(name string, reason error) {
	if failure, ok := errors.AsType[*fs.PathError](reason); ok { // Do not repeat the file's name.
		reason = failure.Err
	}
	p.obstacles = append(p.obstacles, name+": "+reason.Error())
}

func (p *packer) note(format string, args ...any) {
	p.Notes = append(p.Notes, fmt.Sprintf(format, args...))
}

// visit is a fs.WalkDirFunc that collects the entries.
func (p *packer) visit(name string, found fs.DirEntry, err error) error {
	switch {
	case err != nil:
		p.refuse(name, err)
		return nil
	case name == ".":
		return nil
	case found.Name() == ".git": // In a submodule or a worktree, it is a file.
		return skip(found)
	}

	leaveOut := p.applyFilter(name, found.IsDir())
	if leaveOut {
		if found.IsDir() {
			name += "/"
		}
		p.Ignored = append(p.Ignored, name)
		return skip(found)
	}

	entry, err := p.validEntry(name, found)
	if err == nil && found.IsDir() {
		err = p.enter(name)
	}
	if err != nil {
		p.refuse(name, err)
		return skip(found)
	}
	p.entries = append(p.entries, entry)
	p.scripts.Add(entry)
	return nil
}

// validEntry returns the archive's entry for a file, or why the archive may not hold that file.
func (p *packer) validEntry(name string, found fs.DirEntry) (*tar.Header, error) {
	entry, err := p.describe(name, found)
	if err != nil {
		return nil, err
	}
	if err := signed.CheckEntry(entry); err != nil {
		return nil, err
	}
	if strings.EqualFold(name, signed.FileList) {
		return nil, errors.New("this name is reserved for the signed list; delete the file")
	}
	if p.git.unmerged[name] {
		return nil, errors.New("it has a merge conflict; resolve that, and add the file to git")
	}
	return entry, nil
}

// skip returns what makes fs.WalkDir leave out a file, or a folder with all that it contains.
func skip(found fs.DirEntry) error {
	if found.IsDir() {
		return fs.SkipDir
	}
	return nil
}

// reviewUnwatched marks the push as uncommitted if it has a file that git status does not watch, because that file may
// differ from the commit. It also finds those files that the folder lacks, as in a sparse checkout.
func (p *packer) reviewUnwatched() {
	for _, name := range p.git.unwatched {
		if p.matchExcludeWithParents(name) {
			continue
		}
		p.Origin.Uncommitted = true
		if _, err := p.root.Lstat(name); err != nil {
			p.Absent = append(p.Absent, name)
		}
	}
	if len(p.Absent) > 0 {
		p.note("git has files that this checkout leaves out: %s", several(p.Absent))
	}
}

// matchExcludeWithParents calls matchExclude for a path and then for its parents, until one is excluded.
func (p *packer) matchExcludeWithParents(name string) (excluded bool) {
	for ; name != "."; name = path.Dir(name) {
		if p.matchExclude(name) {
			return true
		}
	}
	return false
}

// noteSurprises says where more or less is left out than the operator may think.
func (p *packer) noteSurprises() {
	if p.git.ignoredAsWhole {
		p.Notes = append(p.Notes, "git ignores this whole folder, so only the .gitignore files inside it count")
	}
	for _, pattern := range p.filter.Exclude {
		if !p.matched[pattern] {
			p.Notes = append(p.Notes, "--exclude="+pattern+" matches nothing")
		}
	}
}

// within reports whether a relative path or one of its parents is in a set.
func within(set map[string]bool, name string) bool {
	return set[name] || (name != "." && within(set, path.Dir(name)))
}

// enter asks git about a subfolder that git's earlier answers do not cover. There are two such cases: the subfolder is
// a repository of its own, or it has a .gitignore but belongs to no repository. An empty submodule is an error.
func (p *packer) enter(name string) error {
	folder := filepath.Join(p.folder, name)
	if exists(filepath.Join(folder, ".git")) {
		return p.enterRepository(folder, name)
	}
	coveredByGit := within(p.git.asked, name)
	if !coveredByGit && exists(filepath.Join(folder, ".gitignore")) {
		return p.git.addWithoutRepository(folder, name+"/")
	}

	if p.git.modes[name] != gitSubmodule {
		return nil
	}
	if files, _ := os.ReadDir(folder); len(files) == 0 {
		return errors.New("this submodule is empty; to fill it, run: git submodule update --init")
	}
	return nil
}

// enterRepository records what git says about a submodule, or about another checkout inside the packed folder.
func (p *packer) enterRepository(folder, name string) error {
	r, err := openCheckout(folder, folder)
	if err != nil {
		return err
	}

	// The outer repository does not report changed files in a submodule, so ask the submodule. See hasChanges.
	if p.git.modes[name] == gitSubmodule && !p.Origin.Uncommitted {
		p.Origin.Uncommitted, err = r.hasChanges()
		if err != nil {
			return err
		}
	}
	return p.git.add(r, name+"/")
}

// describe returns the archive's entry for a file, without owner or time.
func (p *packer) describe(name string, found fs.DirEntry) (*tar.Header, error) {
	info, err := found.Info()
	if err != nil {
		return nil, err
	}
	file := filepath.Join(p.folder, name)
	entry := &tar.Header{Name: name, Mode: p.modeOf(name, info)}

	switch {
	case info.IsDir():
		entry.Typeflag = tar.TypeDir
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := os.Readlink(file)
		return p.link(name, target), err
	case !info.Mode().IsRegular():
		entry.Typeflag = tar.TypeFifo // CheckEntry refuses it.
	case !p.knowsModes && p.git.modes[name] == gitLink: // Git for Windows writes the target into a plain file.
		target, err := p.root.ReadFile(name)
		return p.link(name, string(target)), err
	default:
		entry.Typeflag = tar.TypeReg
		entry.Size = info.Size()
	}
	return entry, nil
}

// modeOf returns one of two modes, as git does. Any other bit would depend on the workstation's umask or file system.
func (p *packer) modeOf(name string, info fs.FileInfo) int64 {
	const ownerMayExecute = 0o100
	executable := p.knowsModes && info.Mode()&ownerMayExecute != 0
	if mode, tracked := p.git.modes[name]; tracked {
		executable = mode == gitExecutable
	}

	// The bundle's own scripts, such as apply and check, are always executable.
	if executable || info.IsDir() || signed.IsScript(name) {
		return 0o755
	}
	return 0o644
}

// link returns the entry for a symbolic link. A target in the folder becomes relative, so that it works anywhere.
func (p *packer) link(name, target string) *tar.Header {
	entry := &tar.Header{Typeflag: tar.TypeSymlink, Name: name, Mode: 0o755, Linkname: filepath.ToSlash(target)}
	if path.IsAbs(entry.Linkname) && !filepath.IsAbs(target) { // Keep a target such as /etc/motd on Windows.
		return entry
	}

	parent := filepath.Dir(filepath.Join(p.folder, name))
	if !filepath.IsAbs(target) {
		target = filepath.Join(parent, target)
	}
	if inFolder, err := filepath.Rel(p.folder, target); err == nil && filepath.IsLocal(inFolder) {
		relative, _ := filepath.Rel(parent, target) // Both are in the folder, so it cannot fail.
		entry.Linkname = filepath.ToSlash(relative)
	}
	return entry
}

// checkWhole validates the bundle as a whole: its size, its apply script, its included files and its file names.
// It returns an error only if the bundle is too large. It adds all other problems to p.obstacles.
func (p *packer) checkWhole() error {
	var size int64
	for _, entry := range p.entries {
		if p.isLarge(entry) {
			p.uncut += entry.Size
		} else {
			size += entry.Size
		}
	}
	if len(p.entries) > signed.MaxEntries || size > signed.MaxUnpacked {
		return p.archiveTooLarge(
			fmt.Sprintf("has more than %d files or %d MiB", signed.MaxEntries, signed.MaxUnpacked>>20))
	}
	// Within these limits, the large files cannot have more than signed.MaxPieces.
	if p.uncut > signed.MaxLarge {
		largest := largestPart(p.entries)
		return fmt.Errorf("%s has more than %d GiB, and its largest part is %s; "+
			"leave that out with %s, or let apply download it",
			p.folder, signed.MaxLarge>>30, largest, excludeFlag(largest))
	}

	hasApply := p.scripts.Unix || p.scripts.Windows
	switch {
	case !hasApply && p.forRun:
		p.scripts.Unix = true // The folder may be for any system, so shell scripts must have Unix line endings.
	case !hasApply && !p.listsFiles():
		reason := "the folder needs a list of files in pace.yaml, or this script, or for Windows apply.ps1 or apply.cmd"
		if slices.Contains(p.Ignored, "apply") {
			reason = "this script is needed, but it is ignored"
		}
		p.refuse("apply", errors.New(reason))
	}
	p.checkIncluded()
	p.checkNames()
	return nil
}

// checkNames finds the names that Windows or macOS cannot store. A clash that affects only macOS is just a note,
// because the bundle may be meant for Linux alone.
func (p *packer) checkNames() {
	seen := map[string]string{} // the names so far, by their lowercase form
	for _, entry := range p.entries {
		folded := strings.ToLower(entry.Name)
		other := seen[folded]
		err := signed.CheckWindowsNames(entry)
		switch {
		case err != nil && p.scripts.Windows:
			p.refuse(entry.Name, err)
		case other != "" && p.scripts.Windows:
			p.refuse(entry.Name, errors.New("on Windows, it is the same file as "+other))
		case other != "":
			p.note("%s and %s differ only in case, so a Mac cannot store both", other, entry.Name)
		}
		seen[folded] = entry.Name
	}
}

// archiveTooLarge returns an error for a folder whose small files exceed a limit. It names their largest part.
func (p *packer) archiveTooLarge(problem string) error {
	largest := largestPart(slices.DeleteFunc(slices.Clone(p.entries), p.isLarge))
	if p.forRun {
		return fmt.Errorf("%s %s, and its largest part is %s; leave that out with %s, or send it with pacectl push",
			p.folder, problem, largest, excludeFlag(largest))
	}
	return fmt.Errorf("%s %s in small files, and their largest part is %s; "+
		"leave that out with %s, or put it into one tar file that apply unpacks",
		p.folder, problem, largest, excludeFlag(largest))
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

// writeArchive reads the files, and puts the list of files and the large files before all others.
func (p *packer) writeArchive() error {
	var archive, largeFiles bytes.Buffer
	zipped := gzip.NewWriter(&archive)
	for _, entry := range p.entries {
		content, err := p.read(entry)
		if p.ctx.Err() != nil {
			return p.ctx.Err()
		}
		if err != nil {
			p.refuse(entry.Name, err)
			continue
		}

		header, section := *entry, &archive
		if p.isLarge(entry) {
			header.Typeflag = signed.TypeLarge
			section = &largeFiles
		}
		if err := p.writeEntry(zipped, section, header, content); err != nil {
			return err
		}
	}
	zipped.Reset(&archive)
	if err := errors.Join(tar.NewWriter(zipped).Close(), zipped.Close()); err != nil {
		return err
	}

	var fileList bytes.Buffer
	if p.hasList {
		p.List = new(p.expandList())
		encoded, err := json.Marshal(p.List)
		if err != nil {
			return err
		}
		header := tar.Header{Typeflag: tar.TypeReg, Name: signed.FileList, Mode: 0o644}
		if err := p.writeEntry(zipped, &fileList, header, encoded); err != nil {
			return err
		}
	}
	p.Archive = slices.Concat(fileList.Bytes(), largeFiles.Bytes(), archive.Bytes())
	return nil
}

// writeEntry compresses one entry by itself. A file that has not changed then gives the same bytes in the next archive,
// and machines need not download them again. Any gzip program reads the result as one stream.
func (p *packer) writeEntry(zipped *gzip.Writer, archive io.Writer, header tar.Header, content []byte) error {
	header.Size = int64(len(content))
	p.unpacked += header.Size

	zipped.Reset(archive)
	files := tar.NewWriter(zipped)
	if err := files.WriteHeader(&header); err != nil {
		return err
	}
	_, err := files.Write(content)
	return errors.Join(err, files.Flush(), zipped.Close())
}

func exists(file string) bool {
	_, err := os.Lstat(file)
	return err == nil
}
