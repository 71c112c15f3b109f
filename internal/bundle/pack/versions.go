package pack

// This file finds out which contents a folder's files have had in git. It starts git only a few times, however many
// files and commits there are.

import (
	"archive/tar"
	"bufio"
	"bytes"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/bundle/cut"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/slicesx"
)

// Versions has the contents that some files have had, as the digests of signed.File. A missing file has the digest "".
// If git cannot tell, a content is left out.
type Versions map[version]bool

type version struct{ name, digest string }

// Has reports whether a file has had a content.
func (v Versions) Has(name, digest string) bool { return v[version{name, digest}] }

// Head is a revision for VersionsAt, besides the hash of a commit.
const Head = "HEAD"

// blob is a file in a commit. A file that the commit lacks has no mode.
type blob struct {
	name, hash string
	mode       gitMode
}

// IsShallow reports whether the folder is in a clone that lacks older commits.
func (p *Packed) IsShallow() bool { return p.git.belongsTo != nil && p.git.belongsTo.isShallow() }

// KnowsCommit reports whether the folder's repository has a commit, on any branch or none.
func (p *Packed) KnowsCommit(commit string) bool { return p.holds(commit, "cat-file", "-e", commit) }

// HasAncestor reports whether the folder's commit is, or follows, another commit.
func (p *Packed) HasAncestor(commit string) bool {
	return p.holds(commit, "merge-base", "--is-ancestor", commit, Head)
}

// holds reports whether git says yes to a question about a commit, whose hash comes from the fleet.
func (p *Packed) holds(commit string, question ...string) bool {
	if p.git.belongsTo == nil || !fullHash().MatchString(commit) {
		return false
	}
	_, err := p.git.belongsTo.git(question...)
	return err == nil
}

// VersionsAt returns the named files as they are in one revision. It returns nil if git lacks that revision.
func (p *Packed) VersionsAt(revision string, names []string) Versions {
	r := p.git.belongsTo
	if r == nil || (revision != Head && !fullHash().MatchString(revision)) {
		return nil
	}
	lines, err := r.list("ls-tree", "-r", "-z", revision)
	if err != nil {
		return nil
	}

	byName := map[string]blob{}
	for _, line := range lines { // "MODE TYPE HASH\tNAME"
		entry, name, _ := strings.Cut(line, "\t")
		if fields := strings.Fields(entry); len(fields) == 3 {
			byName[p.git.key(name)] = blob{hash: fields[2], mode: gitMode(fields[0])}
		}
	}
	return r.versionsOf(slicesx.Map(names, func(name string) blob {
		found := byName[p.git.key(name)]
		found.name = name
		return found
	}))
}

// StashedVersions returns the named files as they are in the ten newest entries of git stash.
func (p *Packed) StashedVersions(names []string) Versions {
	if p.git.belongsTo == nil {
		return nil
	}
	versions := Versions{}
	entries, _ := p.git.belongsTo.git("log", "-g", "-10", "--format=%H %P", "refs/stash", "--") // There may be none.
	for entry := range strings.Lines(entries) {
		commits := strings.Fields(entry) // the entry, HEAD, the index, and perhaps the untracked files
		if len(commits) == 4 {
			untracked := p.VersionsAt(commits[3], names)
			maps.DeleteFunc(untracked, func(v version, _ bool) bool { return v.digest == "" })
			maps.Copy(versions, untracked)
		}
		if len(commits) > 0 {
			maps.Copy(versions, p.VersionsAt(commits[0], names))
		}
	}
	return versions
}

// VersionsSince returns each content that a commit of the checkout has given to one of the named files.
// It leaves out the given commits and their ancestors, and ignores a commit that git lacks.
func (p *Packed) VersionsSince(commits, names []string) Versions {
	r := p.git.belongsTo
	if r == nil || len(names) == 0 {
		return nil
	}
	args := []string{"rev-list", "--ignore-missing", "--full-history", "--max-count=1000", Head, "--not"}
	args = append(args, slicesx.Filter(commits, fullHash().MatchString)...)
	newer, _ := r.git(append(args, "--", ".")...) // After an error, there are fewer versions.
	changes, _ := r.gitWithInput(newer,
		"diff-tree", "--stdin", "-r", "-m", "-z", "--root", "--relative", "--no-renames", "--no-commit-id")

	wanted := map[string]string{}
	for _, name := range names {
		wanted[p.git.key(name)] = name
	}
	var blobs []blob
	for change := range slices.Chunk(strings.Split(changes, "\x00"), 2) { // ":MODE MODE HASH HASH STATUS" and NAME
		fields := strings.Fields(change[0])
		if len(change) != 2 || len(fields) != 5 || wanted[p.git.key(change[1])] == "" {
			continue
		}
		changed := blob{name: wanted[p.git.key(change[1])]}
		if fields[4] != "D" {
			changed.mode = gitMode(fields[1])
			changed.hash = fields[3]
		}
		blobs = append(blobs, changed)
	}
	return r.versionsOf(blobs)
}

// versionsOf reads the blobs as one stream, because they may be videos.
func (r repository) versionsOf(blobs []blob) Versions {
	versions := Versions{}
	seen := map[blob]bool{}
	var asked []blob
	var hashes strings.Builder
	for _, b := range blobs {
		if b.mode == "" {
			versions[version{name: b.name}] = true
		} else if b.mode != gitSubmodule && !seen[b] {
			seen[b] = true
			asked = append(asked, b)
			hashes.WriteString(b.hash + "\n")
		}
	}

	if len(asked) == 0 {
		return versions
	}
	cmd := r.command(hashes.String(), "cat-file", "--batch=%(objectsize)")
	out, err := cmd.StdoutPipe()
	if err != nil || cmd.Start() != nil {
		return versions
	}
	stream := bufio.NewReader(out)
	for _, b := range asked {
		line, _ := stream.ReadString('\n')
		var size int64
		if _, err := fmt.Sscanf(line, "%d\n", &size); err != nil { // A partial clone may lack the blob.
			continue
		}
		for _, digest := range b.digests(bufio.NewReader(io.LimitReader(stream, size)), size) {
			versions[version{b.name, digest}] = true
		}
		_, _ = stream.Discard(1) // A newline follows each blob.
	}
	out.Close()
	_ = cmd.Wait() // What git has printed before an error is still true.
	return versions
}

// digests reads a blob, and returns the digests that it can have in a push. Those follow from modeOf, inspect and
// isLarge. A text may also be checked out with Windows line endings.
func (b blob) digests(content *bufio.Reader, size int64) (digests []string) {
	entry := &tar.Header{Typeflag: tar.TypeReg, Mode: 0o644}
	start, _ := content.Peek(4) // A shorter file is fine.
	if b.mode == gitExecutable || signed.IsScript(b.name) || isProgram(start) {
		entry.Mode = 0o755
	}
	add := func(entry *tar.Header, data []byte) {
		digest, _ := signed.FileDigest(entry, bytes.NewReader(data)) // Memory cannot fail.
		digests = append(digests, digest)
	}
	addLarge := func(file io.Reader) {
		var pieces signed.Pieces
		_ = cut.Large.Cut(file, func(piece signed.Piece) error { // After an error, the digest matches no push.
			pieces = append(pieces, piece)
			return nil
		})
		add(&tar.Header{Typeflag: signed.TypeLarge, Mode: entry.Mode}, pieces.Encode())
	}

	const maxText = 8 << 20 // bytes
	if size > maxText {
		addLarge(content)
		return digests
	}
	data, _ := io.ReadAll(content)
	if b.mode == gitLink {
		add(&tar.Header{Typeflag: tar.TypeSymlink, Mode: 0o755, Linkname: string(data)}, nil)
		return digests
	}
	for _, form := range [][]byte{data, bytes.ReplaceAll(data, []byte("\n"), []byte("\r\n"))} {
		add(entry, form)
		if len(form) > signed.MaxSmallFile {
			addLarge(bytes.NewReader(form))
		}
	}
	return digests
}
