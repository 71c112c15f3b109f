// Package render builds the files of any machine on a workstation, with no fleet. It chooses entries and runs templates
// with packages list and templates, as a machine does, so the bytes are the same. Only secrets differ.
//
// The folder may be a stranger's pull request. So this package reads only the packed archive, and runs nothing.
package render

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/bundle/templates"
	"pace-node/internal/format/signed"
)

// maxContent is the size of the largest file whose content is given, in bytes. A larger one has only its digest.
const maxContent = 16 << 20

// Bundle is a packed folder that can be rendered.
type Bundle struct {
	List list.List // empty if the folder has none

	index    list.EntryIndex
	lines    []int       // of the entries, in pace.yaml
	firstAt  map[int]int // the first entry of each line; DestinationAt sets it
	contents pack.Contents
	renderer *templates.Renderer
	selected []bool // for each entry, whether it has selected a machine so far
}

// Open reads the list of a packed folder, as a machine would.
func Open(packed *pack.Packed) (b *Bundle, err error) {
	b = &Bundle{lines: packed.Lines}
	if b.contents, err = packed.Contents(); err != nil {
		return nil, err
	}
	if packed.List != nil {
		encoded, _ := b.contents.Read(signed.FileList) // Only a large file can fail.
		if b.List, err = list.Decode(encoded); err != nil {
			return nil, err
		}
	}
	b.index = list.IndexEntries(b.List.Entries)
	b.selected = make([]bool, len(b.List.Entries))
	b.renderer, err = templates.NewRenderer(b.List)
	return b, err
}

// File is an entry of one machine.
type File struct {
	list.Entry
	UsesSecret bool

	// Content returns the file's bytes. It is nil for a link, an absent file and a file above 16 MiB.
	Content func() ([]byte, error)
}

// Render calls visit for each of a machine's entries that works, and returns the problems of the others.
// The error is that of ctx or visit, or a templates.LimitError: an endless template would take long for every machine.
func (b *Bundle) Render(ctx context.Context, m list.Machine, visit func(File) error) (problems []string, err error) {
	selecting := b.index.Selecting(m)
	for _, i := range selecting {
		b.selected[i] = true
	}
	entries := b.index.Winners(selecting)
	problems = list.FindNested(entries)

	for _, entry := range entries {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		file, err := b.build(entry, m)
		if _, isEndless := errors.AsType[templates.LimitError](err); isEndless {
			return nil, err
		}
		if err != nil {
			problems = append(problems, err.Error())
		} else if err := visit(file); err != nil {
			return nil, err
		}
	}
	return problems, nil
}

func (b *Bundle) build(entry list.Entry, m list.Machine) (File, error) {
	file := File{Entry: entry}
	if entry.From != "" && entry.Large.Size <= maxContent {
		file.Content = func() ([]byte, error) { return b.contents.Read(entry.From) }
	}
	if !entry.Template {
		return file, nil
	}

	text, _ := b.contents.Read(entry.From) // A template is never a large file.
	rendered, err := b.renderer.Render(entry, text, m, templates.Placeholders)
	file.UsesSecret = rendered.UsesSecret
	file.Content = func() ([]byte, error) { return rendered.Content, nil }
	return file, err
}

// LeftOut returns the lines of the entries that no call of Render has selected.
func (b *Bundle) LeftOut() (lines []int) {
	for i, isSelected := range b.selected {
		if !isSelected {
			lines = append(lines, b.lines[i])
		}
	}
	return slices.Compact(lines)
}

// DestinationAt returns the first path of the entry in a line of pace.yaml. The line must be from LeftOut.
func (b *Bundle) DestinationAt(line int) string {
	if b.firstAt == nil {
		b.firstAt = map[int]int{}
		for i, line := range slices.Backward(b.lines) {
			b.firstAt[line] = i
		}
	}
	return b.List.Entries[b.firstAt[line]].To
}

// CheckOnly returns a problem for each "only" that does not fit the machines.
func (b *Bundle) CheckOnly(machines []list.Machine) (problems []string) {
	index := list.IndexMachines(machines)
	var last list.Entry // A folder has many entries with the same selector, so check only the first.
	for i, entry := range b.List.Entries {
		isRepeat := slices.Equal(last.Only, entry.Only) && list.IsWindowsPath(last.To) == list.IsWindowsPath(entry.To)
		if len(entry.Only) == 0 || isRepeat {
			continue
		}
		last = entry

		start := fmt.Sprintf("%s line %d: only: ", pack.OptionsFile, b.lines[i])
		if unmatched := Unmatched(entry.Only, index); unmatched != "" {
			problems = append(problems, start+"no listed machine matches "+unmatched)
		} else if !index.Has(entry.Only, entry.Selects) {
			problems = append(problems, start+"none of its machines has the system for "+entry.To+
				"; a path with a drive letter is for machines with os: windows, and no other path is")
		}
	}
	return problems
}

// Unmatched returns the part of a selector that selects none of the machines, or "". It tries each word alone too,
// because the typo in "role=web role=bd" would otherwise pass. A name must be given as its list.IDOfName.
func Unmatched(words []string, machines list.MachineIndex) string {
	for _, part := range append(slices.Collect(slices.Chunk(words, 1)), words) {
		if !machines.Has(part, nil) {
			return strings.TrimPrefix(strings.Join(part, " "), list.IDOfName(""))
		}
	}
	return ""
}

// Describe returns one line with all that an entry does, apart from the file's content.
// Texts are quoted, so that none can pass for another line.
func (f File) Describe() string {
	line := f.To
	add := func(isSet bool, format string, args ...any) {
		if isSet {
			line += "  " + fmt.Sprintf(format, args...)
		}
	}
	if strings.Contains(line, " ") {
		line = `"` + line + `"`
	}
	add(f.Absent, "absent")
	add(f.Link != "", "link=%q", f.Link)
	add(f.Owner != "", "owner=%q", f.Owner)
	add(f.Mode != "", "mode=%s", f.Mode)
	add(f.Executable, "executable")
	add(f.UsesSecret, "secret")
	add(f.From != "" && f.Content == nil, "size=%d  sha256=%s", f.Large.Size, f.Large.SHA256)
	add(f.Keep, "keep")
	add(f.Then != "", "then=%q", f.Then)
	return line
}

// Variables returns one line for each value that a machine's scripts get.
func (b *Bundle) Variables(m list.Machine) (lines []string) {
	variables, _ := b.renderer.Variables(m.Name) // Packing has checked them.
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		lines = append(lines, fmt.Sprintf("%s=%q", name, value))
	}
	return lines
}
