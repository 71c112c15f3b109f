package pack

// This file turns the key "files" of pace.yaml into the signed list. It expands each folder to its files, and checks
// all that can be checked without a machine.

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/paceyaml"
	"pace-node/internal/bundle/templates"
	"pace-node/internal/format/selector"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/lazy"
)

// OptionsFile is the optional file in a bundle's folder that holds the list of files, and flags of push.
const OptionsFile = "pace.yaml"

// maxList limits the signed list, in bytes. Each file of a folder gets a copy of the entry's values and command.
const maxList = 64 << 20

var (
	jinjaTag = lazy.Regexp(`\{%[-+]? *(if|for|set|block|include) `)
	// ourAction matches what people write for pace-node. Other programs have templates too, so it is only for notes.
	ourAction = lazy.Regexp(`\{\{-? *(\.Values\.|\.Labels\.|secret )`)
)

// readList reads the list in OptionsFile, as people have written it. p.hasList says whether there is one.
func (p *packer) readList() {
	if p.forRun {
		return
	}
	data, err := p.root.ReadFile(OptionsFile)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err != nil {
		p.refuse(OptionsFile, err)
	} else if p.written, err = paceyaml.ReadList(data); err != nil {
		p.obstacles = append(p.obstacles, paceyaml.Explain(OptionsFile, err))
	}
	if err != nil {
		p.written.Keys = []string{"files"} // Do not also complain that there is no apply.
	}
	p.hasList = len(p.written.Keys) > 0
	p.typos = p.written.Typos()

	// These decide which systems the files must suit.
	for _, entry := range p.written.Files {
		p.scripts.Windows = p.scripts.Windows || list.IsWindowsPath(entry.To)
		p.scripts.Unix = p.scripts.Unix || !list.IsWindowsPath(entry.To)
	}
}

func (p *packer) listsFiles() bool { return slices.Contains(p.written.Keys, "files") }

// expandList returns the list with one entry for each destination. Call it after all files were read.
func (p *packer) expandList() list.List {
	expanded := list.List{Entries: []list.Entry{}, Values: p.written.Values, Machines: p.written.Machines}
	if err := p.checkValues(expanded); err != nil {
		p.refuse(OptionsFile, err)
		return expanded
	}

	if written, _ := json.Marshal(p.written); ourAction().Match(written) {
		p.note("%s is no template, so {{ }} stays as it is in its values and commands", OptionsFile)
	}

	for _, written := range p.written.Files {
		p.dropMentionedTypos([]byte(written.Then))
	}
	for _, typo := range p.typos {
		p.note("%s gives %s the value %s, which nothing mentions; did you mean %s?",
			OptionsFile, typo.Machine, typo.Name, typo.Shared)
	}

	byName := p.entriesByName()
	for _, written := range p.written.Files {
		entries, err := p.expandEntry(written, byName)
		if err != nil {
			p.refuse(fmt.Sprint(OptionsFile, " line ", written.Line), err)
		}
		if p.listSize > maxList {
			return list.List{}
		}
		expanded.Entries = append(expanded.Entries, entries...)
		p.Lines = append(p.Lines, slices.Repeat([]int{written.Line}, len(entries))...)
	}
	return expanded
}

func (p *packer) dropMentionedTypos(text []byte) {
	p.typos = slices.DeleteFunc(p.typos, func(typo paceyaml.Typo) bool { return typo.Mention.Match(text) })
}

// checkValues sets p.renderer, and checks that the scripts of every machine can get its values.
func (p *packer) checkValues(l list.List) (err error) {
	if p.renderer, err = templates.NewRenderer(l); err != nil {
		return err
	}
	if _, err := p.renderer.Variables(""); err != nil {
		return err
	}
	for _, m := range l.Machines {
		if m.Values == nil {
			continue
		}
		if _, err := p.renderer.Variables(m.Name); err != nil {
			return fmt.Errorf("for %s, %w", m.Name, err)
		}
	}
	return nil
}

func (p *packer) expandEntry(written paceyaml.FileEntry, byName map[string]*tar.Header) ([]list.Entry, error) {
	if written.To == "" { // The files of a folder would otherwise go to /.
		return nil, errors.New("it needs to, such as: {from: motd, to: /etc/motd}")
	}
	only, err := p.resolveOnly(written.Only)
	if err != nil {
		return nil, fmt.Errorf("invalid only: %w", err)
	}
	base := list.Entry{
		To: written.To, From: written.From, Link: written.Link, Absent: written.Absent,
		Only: only, Owner: written.Owner, Mode: written.Mode, Keep: written.Keep, Then: written.Then,
	}
	endsWithSlash := strings.HasSuffix(written.To, "/") || strings.HasSuffix(written.To, `\`)
	if written.From == "" {
		if base.To, err = list.CleanPath(written.To); err != nil {
			return nil, err
		}
		if endsWithSlash {
			return nil, errors.New("without from, to must name one file or link, and no folder")
		}
		return []list.Entry{base}, base.Check()
	}

	from := path.Clean(strings.ReplaceAll(written.From, `\`, "/"))
	if !signed.ValidPath(from) {
		return nil, errors.New("from must name a file or a subfolder in the bundle's folder")
	}
	source := resolve(byName, from)
	if source == nil {
		return nil, fmt.Errorf("%s is not in the bundle; is it missing, excluded, or ignored by git?", written.From)
	}

	// Each name is a file of the bundle, and each destination is where it goes.
	var names, destinations []string
	if source.Typeflag == tar.TypeDir {
		for _, entry := range p.entries {
			inside, isInside := strings.CutPrefix(entry.Name, source.Name+"/")
			if isInside && entry.Typeflag != tar.TypeDir {
				names = append(names, entry.Name)
				destinations = append(destinations, written.To+"/"+strings.TrimSuffix(inside, list.TemplateSuffix))
			}
		}
	} else if endsWithSlash {
		names = []string{from}
		destinations = []string{written.To + strings.TrimSuffix(path.Base(from), list.TemplateSuffix)}
	} else {
		names, destinations = []string{from}, []string{written.To}
	}

	if len(names) == 0 { // git stores no empty folder, so a fresh clone would fail too.
		return nil, fmt.Errorf("%s has no files; are they missing, excluded, or ignored by git?", written.From)
	}

	const bytesPerEntry = 200
	each := bytesPerEntry + len(written.To+written.Owner+written.Then+strings.Join(only, " ")) + len(written.Values)
	if p.listSize += int64(len(names)) * int64(each); p.listSize > maxList {
		return nil, errors.New("the list is too large; use shared values, or put long commands into a script")
	}

	var entries []list.Entry
	sources := map[string]string{} // by destination
	for i, name := range names {
		entry := base
		if entry.To, err = list.CleanPath(destinations[i]); err != nil {
			return nil, err
		}
		if other := sources[entry.To]; other != "" {
			return nil, fmt.Errorf("%s and %s both go to %s", other, name, entry.To)
		}
		sources[entry.To] = name
		if err := p.describeSource(&entry, name, written.Values, byName); err != nil {
			return nil, err
		}
		entries = append(entries, entry)
	}

	hasTemplate := slices.ContainsFunc(entries, func(entry list.Entry) bool { return entry.Template })
	if written.Values != nil && !hasTemplate {
		p.note("%s line %d has values, but no template; a template's name ends in %s",
			OptionsFile, written.Line, list.TemplateSuffix)
	}
	return entries, nil
}

// describeSource completes an entry for the bundle's file name, and checks both.
func (p *packer) describeSource(
	entry *list.Entry, name string, values json.RawMessage, byName map[string]*tar.Header,
) error {
	file := resolve(byName, name)
	if file == nil || file.Typeflag != tar.TypeReg {
		return fmt.Errorf("%s does not link to a file of the bundle; to place a link, use an entry with link", name)
	}
	entry.From = file.Name
	entry.Executable = file.Mode&0o100 != 0
	entry.Large = p.large[file.Name]
	entry.Template = strings.HasSuffix(name, list.TemplateSuffix)
	if err := entry.Check(); err != nil {
		return fmt.Errorf("cannot place %s: %w", entry.To, err)
	}
	if !entry.Template {
		const jinjaSuffix = ".j2"
		meantAsTemplate := strings.HasSuffix(name, jinjaSuffix) && !strings.HasSuffix(entry.To, jinjaSuffix)
		if p.untreated[file.Name] || meantAsTemplate {
			p.noteOnce(name + " is placed as it is, with its {{ }}; a template's name ends in " + list.TemplateSuffix)
		}
		return nil
	}

	entry.Values = values
	text, isRead := p.templates[file.Name]
	if !isRead {
		return fmt.Errorf("%s must be a readable file whose own name ends in %s", file.Name, list.TemplateSuffix)
	}
	if jinjaTag().Match(text) {
		p.noteOnce(file.Name + " has a tag of Jinja, such as {% if %}, which is placed as it is")
	}
	if err := p.renderer.Check(*entry, text); err != nil {
		return err
	}

	entry.Secrets = p.renderer.SecretsOf(*entry)
	if p.listSize += int64(len(strings.Join(entry.Secrets, `","`))); p.listSize > maxList {
		return errors.New("the list is too large, because its templates name too many secrets")
	}
	return nil
}

// noteOnce adds a note about a file, which several entries may name.
func (p *packer) noteOnce(note string) {
	if !slices.Contains(p.Notes, note) {
		p.note("%s", note)
	}
}

// resolveOnly returns a selector that a machine can evaluate with its id and its signed labels.
func (p *packer) resolveOnly(words []string) (only []string, err error) {
	hasLabel := false
	for _, word := range words {
		switch selector.KindOf(word) {
		case selector.Label:
			if key, value, _ := strings.Cut(word, "="); key == "" || value == "" {
				return nil, fmt.Errorf("the label %s is incomplete; write KEY=VALUE", word)
			}
			hasLabel = true
			only = append(only, word)
		case selector.Name:
			id := word
			if p.findID != nil {
				if id, err = p.findID(word); err != nil {
					return nil, err
				}
			}
			only = append(only, id)
		case selector.All:
		default:
			return nil, fmt.Errorf("%s is a state or a fact, which a machine could lie about; use a label", word)
		}
	}

	if slices.Contains(words, selector.AllWord) && !hasLabel {
		return nil, nil
	}
	return only, nil
}
