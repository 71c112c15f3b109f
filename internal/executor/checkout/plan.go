package checkout

// This file decides what a swap does. It is pure.

import (
	"path"
	"slices"
)

// finding says what is at a path of the lasting folder.
type finding int

const (
	nothing finding = iota // also for a path below a link or a file

	// These are for a file or link.
	wantedFile   // as the new list has it
	pushedFile   // with the content that any of the lists has for this path
	heldFile     // with the wanted content but another mode or owner, and open for writing
	foreignEntry // anything else, which may be data

	// These are for a folder.
	usedFolder   // its mode and content are left to the scripts
	pushedFolder // where the new list wants a folder: it has an earlier list's mode; elsewhere: only pushed content
)

// spot is a path that one of the lists has.
type spot struct {
	name   string
	wanted *entry // nil if only earlier lists have the path
	found  finding
}

// plan has the names for each step of a swap, in the order of the work.
type plan struct {
	inTheWay []string // the wanted paths that hold something foreign; nothing is done at or below them
	remove   []string // a folder goes only if it is empty by then
	folders  []string // to create, or to give their mode
	write    []string
	chmod    []string // a new file would lose what the program that holds the old one writes
}

// decide returns the plan for spots, which are sorted by name.
func decide(spots []spot) (p plan) {
	isBlocked := map[string]bool{}
	for _, s := range spots {
		wantsFolder := s.wanted != nil && s.wanted.Mode.IsDir()
		switch {
		case isBlocked[path.Dir(s.name)]:
			isBlocked[s.name] = true
		case s.wanted == nil:
			if s.found != nothing && s.found != foreignEntry {
				p.remove = append(p.remove, s.name)
			}
		case s.found == foreignEntry || (s.found == usedFolder && !wantsFolder):
			isBlocked[s.name] = true
			p.inTheWay = append(p.inTheWay, s.name)
		case s.found == wantedFile || s.found == usedFolder:
		case s.found == heldFile:
			p.chmod = append(p.chmod, s.name)
		case wantsFolder:
			if s.found == pushedFile {
				p.remove = append(p.remove, s.name)
			}
			p.folders = append(p.folders, s.name)
		default:
			if s.found == pushedFolder {
				p.remove = append(p.remove, s.name)
			}
			p.write = append(p.write, s.name)
		}
	}
	slices.Reverse(p.remove)
	return p
}
