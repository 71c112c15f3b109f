//go:build unix

package executor_test

// This file has the steps of files_random_unix_test.go in which somebody else writes or deletes a file.

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

func (h *history) writeForeign(path string) {
	file := holding{content: h.nextWriting(path), uid: os.Geteuid(), gid: os.Getegid()}
	file.mode = []fs.FileMode{0o644, 0o640, 0o660, 0o755}[h.random.IntN(4)]
	if owner := h.pick("self", "self", "group", "alice"); owner != "self" && os.Geteuid() == 0 {
		file.gid = aliceID
		file.uid = map[string]int{"group": 0, "alice": aliceID}[owner]
	}

	h.removeForeign(path)
	h.note("  somebody writes %v to %s", file, path)
	file.writeTo(h.t, h.root+path)
	h.created[path] = append(h.created[path], file)
	h.seen[path] = file
	if e := h.episodes[path]; e != nil {
		e.touched = true
		if !h.intact {
			e.laterOriginals = append(e.laterOriginals, file)
		}
	} else {
		h.originals[path] = file
	}
}

func (h *history) removeForeign(path string) {
	delete(h.work, h.seen[path].content)
	os.Remove(h.root + path)
	delete(h.seen, path)
	if e := h.episodes[path]; e != nil {
		e.unsure = true
		e.deleted = true
		e.isRoots = false
		e.touched = e.touched || !h.intact // Half of an attempt may have brought the original back.
	} else {
		delete(h.originals, path)
	}
}

// edit changes or deletes a file by hand. That is drift, and no problem of health.
func (h *history) edit() {
	path := h.pick(listedPaths...)
	if readHolding(h.root+filepath.Dir(path)).mode == 0 || h.oneIn(2) {
		h.note("somebody deletes %s", path)
		h.removeForeign(path)
	} else {
		h.writeForeign(path)
	}
	if h.intact {
		h.checkDrift()
	}
}

// editAsUser changes a listed file in place, if a user other than root may write to it.
func (h *history) editAsUser() {
	for _, path := range slices.Sorted(maps.Keys(h.episodes)) {
		file, e := h.seen[path], h.episodes[path]
		if len(file.writers()) == 0 || h.oneIn(4) {
			continue
		}

		// Half of an attempt may have brought the original back. With her edit, it is the next original.
		isBack := !h.intact && (file.content == e.original || slices.Contains(e.laterOriginals, file))
		delete(h.work, file.content)
		file.content = h.nextWriting(path)
		if isBack {
			e.laterOriginals = append(e.laterOriginals, file)
		}
		h.note("  a user writes %v to %s", file, path)
		check(h.t, os.WriteFile(h.root+path, []byte(file.content), 0))
		h.seen[path] = file
		e.touched = true
		e.unsure = true
	}
	if h.intact {
		h.checkDrift()
	}
}
