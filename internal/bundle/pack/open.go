package pack

import (
	"os"
	"path/filepath"
	"runtime"
)

// openedFolder is a folder whose files can be listed and read.
type openedFolder struct {
	findings
	folder     string   // an absolute path without links
	root       *os.Root // reads files, and follows no link out of the folder
	git        checkout
	filter     *matcher
	knowsModes bool // as in request
	forRun     bool
}

// open validates a request, and asks git about its folder. The caller must close the result.
func open(r request) (*openedFolder, error) {
	filter, err := newMatcher(r.filter, r.folder)
	if err != nil {
		return nil, cannotPack(r.folder, err)
	}
	if err := CheckPath(r.folder); err != nil {
		return nil, cannotPack(r.folder, err)
	}
	folder, err := realPath(r.folder)
	if err != nil {
		return nil, cannotPack(r.folder, err)
	}
	if _, err := os.ReadDir(folder); err != nil { // Fail early unless this is a readable folder.
		return nil, cannotPack(folder, err)
	}

	f := &openedFolder{folder: folder, filter: filter, knowsModes: r.knowsModes, forRun: r.forRun}
	if f.root, err = os.OpenRoot(folder); err != nil {
		return nil, cannotPack(folder, err)
	}
	if err := f.git.open(folder); err != nil {
		f.close()
		return nil, cannotPack(folder, err)
	}
	return f, nil
}

func (f *openedFolder) close() {
	f.root.Close()
	f.git.close()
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

func exists(file string) bool {
	_, err := os.Lstat(file)
	return err == nil
}
