// Package inventory reads the file of "pacectl inventory", compares it with the fleet's rows, and splits the
// difference into batches. It does no I/O. A value may be a password, so no error quotes one.
package inventory

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/lazy"
	"pace-node/internal/util/textfile"
)

// The limits of a file. fleet.MaxRows and fleet.MaxRow apply too.
const (
	MaxFile    = 64 << 20 // bytes; has room for MaxValues in UTF-16
	MaxValues  = 20 << 20 // bytes of all rows' values
	MaxColumns = 1000

	// Each line and each cell takes memory, even if it is empty. These two refuse a file that has little else.
	maxLines  = 2_000_000 // A spreadsheet has about a million rows, and may save the empty ones too.
	maxRecord = 1 << 20   // bytes of the headings or of one row, with the empty lines before them
)

// The headings that are no values.
const (
	nameHeading = "name"
	idHeading   = "id"
	// LabelPrefix starts the heading of each column that assigns a label.
	LabelPrefix = "labels."
)

// Table is an inventory file.
type Table struct {
	Lines  []Line
	Filled map[string]bool // the headings of the columns in which some row has a label or a value
	// MayBeCut is set if the file does not end with a line break, so that its last cell may be incomplete.
	MayBeCut bool
}

// Line is one row of the file.
type Line struct {
	fleet.Row
	Number int    // in the file
	ID     string // of the machine that must get the row, or ""
}

var (
	// The first heading is fixed, so the character after it is the separator.
	firstHeading = lazy.Regexp(`(?i)^ *"? *name *"? *([,;\t]|$)`)
	// Excel's "sep=;" only repeats what the headings show.
	separatorHint = lazy.Regexp(`(?i)^"?sep=."?`)
)

// hasCells is false for the lines that may come before the headings. Spreadsheets save an empty row as its separators.
func hasCells(line string) bool {
	return strings.TrimLeft(line[len(separatorHint().FindString(line)):], " \t\f\r,;") != ""
}

// Parse reads a CSV file. Each error names its line, if it has one.
func Parse(data []byte) (Table, error) {
	lines, err := readLines(data)
	if err != nil {
		return Table{}, err
	}

	first := slices.IndexFunc(lines, hasCells)
	if first < 0 {
		return Table{}, errors.New(`the file is empty; it must start with headings, as in "name,labels.role,port"`)
	}
	match := firstHeading().FindStringSubmatch(lines[first][:min(len(lines[first]), maxRecord)])
	if match == nil {
		return Table{}, fmt.Errorf(`line %d must have the headings, and the first must be "name", `+
			`as in "name,labels.role,port"; the separator is a comma, a semicolon or a tab`, first+1)
	}

	clear(lines[:first]) // The reader skips empty lines, but counts them.
	p := parser{lines: lines, text: strings.Join(lines, "\n")}
	p.input.R = strings.NewReader(p.text)
	p.reader = csv.NewReader(&p.input)
	p.reader.FieldsPerRecord = -1
	p.reader.ReuseRecord = true
	if match[1] != "" {
		p.reader.Comma = rune(match[1][0])
	}
	p.MayBeCut = lines[len(lines)-1] != ""
	if err := p.parse(); err != nil {
		return Table{}, err
	}
	return p.Table, nil
}

// readLines returns the lines of a file, in UTF-8.
func readLines(data []byte) ([]string, error) {
	text := textfile.Decode(data)
	if max(bytes.Count(text, []byte("\n")), bytes.Count(text, []byte("\r"))) > maxLines {
		return nil, fmt.Errorf("there are more lines than the limit of %d", maxLines)
	}
	if err := textfile.CheckEnd(data); err != nil {
		return nil, err
	}

	lines := textfile.Lines(data)
	if at := slices.IndexFunc(lines, func(line string) bool { return !textfile.IsUTF8(line) }); at >= 0 {
		return nil, fmt.Errorf(`line %d is not UTF-8; save the file as "CSV UTF-8"`, at+1)
	}
	return lines, nil
}

type parser struct {
	Table
	lines  []string
	text   string           // the lines, joined
	input  io.LimitedReader // of text; it gets a new limit for each record
	reader *csv.Reader      // of input

	headings             []string // in lower case; "" for a column without one
	lineOfName, lineOfID map[string]int
	size                 int // of the values so far
}

func (p *parser) parse() error {
	p.Filled = map[string]bool{}
	p.lineOfName = map[string]int{}
	p.lineOfID = map[string]int{}
	for {
		start := p.reader.InputOffset()
		p.input.N = maxRecord
		record, err := p.reader.Read()
		if p.input.N == 0 {
			return fmt.Errorf("line %d: the row is longer than the limit of %d MiB; a closing quote may be missing",
				1+strings.Count(p.text[:start], "\n"), maxRecord>>20)
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if syntax, ok := errors.AsType[*csv.ParseError](err); ok {
			return fmt.Errorf(`line %d has a quote that does not enclose a whole cell; `+
				`write a quote inside a cell twice, and put that cell in quotes, as in "5"" disk"`, syntax.StartLine)
		}

		number, _ := p.reader.FieldPos(0)
		switch {
		case p.headings == nil:
			err = p.readHeadings(record)
		case slices.ContainsFunc(record, isFilled):
			err = p.readRow(record, number)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", number, err)
		}
	}
}

func isFilled(cell string) bool { return strings.TrimSpace(cell) != "" }

func (p *parser) readHeadings(record []string) error {
	seen := map[string]bool{}
	for i, cell := range record {
		heading := strings.ToLower(strings.TrimSpace(cell))
		key, isLabel := strings.CutPrefix(heading, LabelPrefix)
		p.headings = append(p.headings, heading)

		switch {
		case heading == "":
			continue
		case strings.Contains(heading, "\r"):
			return errors.New("some lines end with CR, and others with LF; save the file with one kind of line end")
		case !wire.ValidText(heading) || len(heading) > fleet.MaxName:
			return fmt.Errorf("the heading of column %d must have at most %d bytes, and no control character",
				i+1, fleet.MaxName)
		case seen[heading]:
			return fmt.Errorf("two columns have the heading %q; upper and lower case count as equal", heading)
		case len(seen) == MaxColumns:
			return fmt.Errorf("there are more columns than the limit of %d", MaxColumns)
		case isLabel && !fleet.ValidLabel(key, "value"):
			reason, hint := fleet.WhyInvalidLabels(map[string]string{key: "value"})
			return fmt.Errorf("%s. %s", reason, strings.TrimSuffix(hint, "."))
		}
		seen[heading] = true
	}
	return nil
}

func (p *parser) readRow(record []string, number int) error {
	if len(record) < len(p.headings) {
		return fmt.Errorf("it has %d of the %d cells that the headings call for; it may be cut off, or use another "+
			"separator than %q", len(record), len(p.headings), p.reader.Comma)
	}
	line := Line{Number: number}
	labels := map[string]string{}
	values := map[string]string{}

	for i, cell := range record {
		heading := ""
		if i < len(p.headings) {
			heading = p.headings[i]
		}
		trimmed := strings.TrimSpace(cell)
		switch key, isLabel := strings.CutPrefix(heading, LabelPrefix); {
		case cell == "" || (trimmed == "" && !p.isQuoted(i)):
		case heading == "":
			return fmt.Errorf("column %d has no heading; if a cell holds the separator %q, put that cell in quotes",
				i+1, p.reader.Comma)
		case heading == nameHeading:
			line.Name = strings.ToLower(trimmed)
		case heading == idHeading:
			line.ID = trimmed
		case isLabel && trimmed != "":
			labels[key] = trimmed
			p.Filled[heading] = true
		case isLabel:
		case trimmed != cell && !p.isQuoted(i): // The space may be a part of a password, or only follow a comma.
			return fmt.Errorf("the value of %q starts or ends with a space; remove it, or put the cell in quotes",
				heading)
		default:
			values[heading] = cell
			p.Filled[heading] = true
		}
	}

	line.Row = fleet.NewRow(line.Name, labels, values)
	return p.add(line)
}

// isQuoted reports whether a cell of the last record is in quotes.
func (p *parser) isQuoted(cell int) bool {
	line, column := p.reader.FieldPos(cell)
	return strings.HasPrefix(p.lines[line-1][column-1:], `"`)
}

func (p *parser) add(line Line) error {
	if reason, hint := line.WhyInvalid(); reason != "" {
		return fmt.Errorf("%s. %s", reason, strings.TrimSuffix(hint, "."))
	}
	p.size += len(line.Values)

	switch {
	case line.Name == "":
		return errors.New("it has no name")
	case line.Name == nameHeading:
		return errors.New("it repeats the headings; delete that line")
	case strings.HasPrefix(line.Name, "#"):
		return errors.New("it starts with #, but a CSV file has no comments; delete that line")
	case p.lineOfName[line.Name] != 0:
		return fmt.Errorf("line %d has the name %q too", p.lineOfName[line.Name], line.Name)
	case line.ID != "" && !wire.ValidID(line.ID):
		return errors.New(`its "id" is no machine's id; if that column is one of your values, give it another heading`)
	case line.ID != "" && p.lineOfID[line.ID] != 0:
		return fmt.Errorf("line %d has the same id", p.lineOfID[line.ID])
	case len(p.Lines) == fleet.MaxRows:
		return fmt.Errorf("there are more rows than the limit of %d", fleet.MaxRows)
	case p.size > MaxValues:
		return fmt.Errorf("the values so far are larger than the limit of %d MiB", MaxValues>>20)
	}

	p.lineOfName[line.Name] = line.Number
	p.lineOfID[line.ID] = line.Number
	p.Lines = append(p.Lines, line)
	return nil
}

// Digests returns api.RowsQuery.Digests for the file.
func (t Table) Digests() []byte {
	digests := make([]byte, 0, len(t.Lines)*len(fleet.RowDigest{}))
	for _, line := range t.Lines {
		digest := line.Digest(line.ID)
		digests = append(digests, digest[:]...)
	}
	return digests
}
