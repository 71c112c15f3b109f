package list

import "strings"

// Names finds the listed machines that a fleet knows under another form of their names. The zero value has none.
type Names struct {
	listed  map[string]bool   // in lower case
	byShort map[string]string // a listed name, by its first part in lower case
}

// Names returns the names of the listed machines.
func (l List) Names() Names {
	names := Names{listed: map[string]bool{}, byShort: map[string]string{}}
	for _, m := range l.Machines {
		names.listed[strings.ToLower(m.Name)] = true
		names.byShort[shortName(m.Name)] = m.Name
	}
	return names
}

// NearMatch returns a listed name that differs from name only in its domain, as web4 does from web4.example.org.
// It returns "" if there is none, or if name itself is listed.
func (n Names) NearMatch(name string) string {
	if len(n.listed) == 0 || n.listed[strings.ToLower(name)] {
		return ""
	}
	return n.byShort[shortName(name)]
}

func shortName(name string) string {
	short, _, _ := strings.Cut(strings.ToLower(name), ".")
	return short
}
