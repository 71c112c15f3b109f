package executor

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"pace-node/internal/system/durable"
)

// An attempt gets each large file as a hard link, to a staged file or to the same file of an earlier attempt.
// So a push that changes one line writes almost nothing. But scripts may change the files in their folder, and a file
// is reused only if nothing has touched it since it was verified. To hash it again would not be enough: a script may
// have given it to another user, who can change it at any time. The inventory knows which files are untouched.
//
// To touch a file is to change its content, owner, mode or links, or to keep it open for writing.
// Say #41 and #42 share a file, and a script of #42 touches it. For #42, the file only loses its record.
// For #41, it is spoiled: it must be replaced before a script of #41 runs again; see claim.go.

// inventoryFile, in Home.Dir, holds the inventory.
const inventoryFile = "large-files.json"

// stamp is what the file system says about a file. Whatever is done to the file changes its stamp.
type stamp struct {
	Inode    uint64 `json:"inode"`
	Access   string `json:"access"` // the file's owner, type and permissions
	Size     int64  `json:"size"`
	Modified int64  `json:"modified"`
	Links    uint64 `json:"links"`
	Changed  int64  `json:"changed"` // the change time, which also reveals a change that was taken back
}

// equalButForLinks reports whether two stamps differ only in what adding, removing or renaming a link changes.
func (s stamp) equalButForLinks(other stamp) bool {
	s.Links, s.Changed = other.Links, other.Changed
	return s == other
}

// record describes a large file that this package has written.
type record struct {
	ID      string `json:"id"`                // see largeFile.ID
	Attempt int64  `json:"attempt,omitempty"` // whose folder has the file; 0 for a staged file
	Stamp   stamp  `json:"stamp"`
	Hashed  int64  `json:"hashed"` // when its content was last verified, in Unix seconds
	// Spoiled means that the file is damaged, or was touched through the folder of another attempt.
	// See claimLargeFiles.
	Spoiled bool `json:"spoiled,omitempty"`
	// Failure is set if a spoiled file has lost its signed bytes. A later check then fails without copying it.
	Failure string `json:"failure,omitempty"`
}

// inventory lists the large files in Home.Dir that are untouched or spoiled. A file that only the scripts of its own
// attempt have touched has no record. It is safe for concurrent use, and never waits for the node.
type inventory struct {
	dir string // Home.Dir

	mu      sync.Mutex
	Records map[string]record `json:"records"` // by the file's path in dir
	// Active is the attempt whose scripts have run last. If a file was touched, they count as the cause.
	Active int64 `json:"active"`

	unsaved   bool
	restamped bool // a stamp may be as new as the file system's clock; see awaitTick
}

// loadInventory reads the inventory. If that fails, no file is reused, and a revert verifies all files again.
func loadInventory(dir string) *inventory {
	v := &inventory{dir: dir}
	if err := durable.ReadJSON(filepath.Join(dir, inventoryFile), v); err != nil || v.Records == nil {
		v.Records = map[string]record{}
	}
	return v
}

func (v *inventory) save() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.saveLocked()
}

// saveLocked writes the inventory if it has changed. Some callers ignore the error, because a revert must continue on
// a full disk. That is safe: the stamps of an outdated inventory make files count as touched.
func (v *inventory) saveLocked() error {
	if !v.unsaved {
		return nil
	}
	err := durable.WriteJSON(filepath.Join(v.dir, inventoryFile), v, 0o600)
	v.unsaved = err != nil
	return err
}

// add sets the record of a file, which must be synced already. Call save later.
func (v *inventory) add(path string, r record) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.Records[path] = r
	v.unsaved = true
	v.restamped = true
}

// review marks the touched files, and returns all records by path.
func (v *inventory) review() map[string]record {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.reviewLocked()
	return maps.Clone(v.Records)
}

// noteHash records the result of a hash for all links to a file. Call save later.
func (v *inventory) noteHash(inode uint64, isDamaged bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for path, r := range v.Records {
		if r.Stamp.Inode == inode {
			r.Hashed = time.Now().Unix()
			r.Spoiled = r.Spoiled || isDamaged
			v.Records[path] = r
			v.unsaved = true
		}
	}
}

// untouched returns the path of an untouched file for each largeFile.ID, as of the last review.
func (v *inventory) untouched() map[string]string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.untouchedLocked()
}

// reviewLocked compares each file with its stamp, and marks those that were touched. It forgets deleted files.
func (v *inventory) reviewLocked() {
	stamps := map[string]stamp{}
	ownLinks := map[uint64]uint64{} // by inode
	for path := range v.Records {
		now, err := stampOf(filepath.Join(v.dir, path))
		if errors.Is(err, fs.ErrNotExist) {
			delete(v.Records, path)
			v.unsaved = true
		}
		stamps[path] = now
		ownLinks[now.Inode]++
	}

	for path, r := range v.Records {
		// Count the links too. A script may have moved a whole folder elsewhere, which changes no stamp inside it.
		if stamps[path] != r.Stamp || r.Stamp.Links != ownLinks[r.Stamp.Inode] {
			v.markTouchedLocked(path)
		}
	}
}

// reviewOpenLocked counts a file as touched if a process that a script has left behind could still write to it.
// It skips the staged files, because no script is told about them.
func (v *inventory) reviewOpenLocked() {
	for path, r := range v.Records {
		if r.Attempt != 0 && isOpenForWriting(filepath.Join(v.dir, path)) {
			v.markTouchedLocked(path)
		}
	}
}

// markTouchedLocked marks a file as spoiled if the scripts of another attempt may have touched it through a hard link.
// Otherwise it deletes the file's record, so that no later attempt reuses the file.
func (v *inventory) markTouchedLocked(path string) {
	r := v.Records[path]
	if r.Spoiled {
		return
	}
	if r.Stamp.Links > 1 && r.Attempt != v.Active { // others have touched it
		r.Spoiled = true
		v.Records[path] = r
	} else {
		delete(v.Records, path)
	}
	v.unsaved = true
}

// relinkLocked runs change, which adds or removes links to large files. That alters the stamps of their other links.
// So relinkLocked finds the touched files first, and takes new stamps of the untouched ones afterwards.
func (v *inventory) relinkLocked(change func()) {
	v.reviewLocked()
	change()

	for path, r := range v.Records {
		now, err := stampOf(filepath.Join(v.dir, path))
		wasRelinked := now.Links != r.Stamp.Links && now.equalButForLinks(r.Stamp)
		if err == nil && wasRelinked {
			r.Stamp = now
			v.Records[path] = r
			v.unsaved = true
			v.restamped = true
		}
	}
	v.reviewLocked()
}

// removeAll deletes files or folders that may hold large files. It ignores errors, as its callers try again later.
func (v *inventory) removeAll(paths ...string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.relinkLocked(func() {
		for _, path := range paths {
			_ = os.RemoveAll(path)
		}
	})
	_ = v.saveLocked()
}

func (v *inventory) dropStaged() { v.removeAll(filepath.Join(v.dir, stagedDir)) }

// untouchedLocked returns the path of an untouched file for each largeFile.ID, as of the last review.
func (v *inventory) untouchedLocked() map[string]string {
	paths := map[string]string{}
	for path, r := range v.Records {
		if !r.Spoiled {
			paths[r.ID] = path
		}
	}
	return paths
}

// keepStagedFor deletes each staged file that is not among files, or that was touched.
// It returns the indexes of the files that have no untouched copy, neither staged nor in an attempt's folder.
func (v *inventory) keepStagedFor(files []largeFile) (lacking []int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	needed := map[string]bool{}
	for _, file := range files {
		needed[file.ID] = true
	}

	v.reviewOpenLocked()
	v.relinkLocked(func() {
		entries, _ := os.ReadDir(filepath.Join(v.dir, stagedDir))
		for _, entry := range entries {
			path := filepath.Join(stagedDir, entry.Name())
			if r := v.Records[path]; !needed[r.ID] || r.Spoiled {
				_ = os.RemoveAll(filepath.Join(v.dir, path)) // If it stays, staging it again fails with the reason.
			}
		}
	})
	_ = v.saveLocked()

	untouched := v.untouchedLocked()
	for index, file := range files {
		if untouched[file.ID] == "" {
			lacking = append(lacking, index)
		}
	}
	return lacking
}

// pathIn returns the path of the file in the folder of an attempt, relative to Home.Dir.
func (f largeFile) pathIn(attempt int64) string {
	return filepath.Join(strconv.FormatInt(attempt, 10), filesDir, f.Name)
}

// place puts files into the new folder of an attempt, which has no symbolic links yet. Call save later.
func (v *inventory) place(attempt int64, files []largeFile) (err error) {
	v.mu.Lock()
	defer v.mu.Unlock()

	var linked []largeFile
	v.reviewOpenLocked()
	v.relinkLocked(func() {
		sources := v.untouchedLocked()
		for _, file := range files {
			var isLink bool
			if isLink, err = v.placeLocked(attempt, file, sources[file.ID]); err != nil {
				return
			}
			if isLink {
				linked = append(linked, file)
			}
		}
	})
	if err != nil {
		return err
	}

	// A source may have been touched or replaced just before it was linked.
	for _, file := range linked {
		if r, found := v.Records[file.pathIn(attempt)]; !found || r.Spoiled {
			return fmt.Errorf("%w: %.100q", ErrNotStaged, file.Name)
		}
	}
	v.Active = attempt
	return nil
}

// placeLocked puts one file into the folder of an attempt. source is the path of an untouched copy, or "".
func (v *inventory) placeLocked(attempt int64, file largeFile, source string) (isLink bool, err error) {
	if source == "" {
		return false, fmt.Errorf("%w: %.100q", ErrNotStaged, file.Name)
	}
	r := v.Records[source]
	from, to := filepath.Join(v.dir, source), filepath.Join(v.dir, file.pathIn(attempt))
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return false, err
	}

	v.unsaved = true
	switch err := hardLink(from, to); {
	case err == nil:
		r.Attempt = attempt
		v.Records[file.pathIn(attempt)] = r
		return true, nil
	case errors.Is(err, fs.ErrExist):
		return false, err
	case r.Attempt == 0:
		// This file system has no hard links. The moved file gets no record, so each attempt stages its own copy.
		return false, os.Rename(from, to)
	default:
		delete(v.Records, source)
		return false, fmt.Errorf("%w: %w", ErrNotStaged, err)
	}
}

// hardLink is replaced by tests.
var hardLink = os.Link

// activate notes that scripts of an attempt are about to run, and returns the records of that attempt by path.
func (v *inventory) activate(attempt int64) map[string]record {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.reviewLocked()
	if v.Active != attempt {
		v.reviewOpenLocked()
		v.Active = attempt
		v.unsaved = true
	}
	_ = v.saveLocked()

	records := maps.Clone(v.Records)
	maps.DeleteFunc(records, func(_ string, r record) bool { return r.Attempt != attempt })
	return records
}

// takeRestamped reports whether any stamp was taken since the last call.
func (v *inventory) takeRestamped() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	restamped := v.restamped
	v.restamped = false
	return restamped
}
