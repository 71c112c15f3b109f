//go:build unix

package executor_test

// This file makes the random bundles of files_random_unix_test.go.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"

	"pace-node/internal/format/signed"
)

const unitPath = "/etc/systemd/system/shop.service"

var (
	pathsInSystemFolders = []string{"/etc/a", "/etc/b", "/shared/c", unitPath}
	listedPaths          = append([]string{"/opt/shop/d", "/opt/shop/conf/e"}, pathsInSystemFolders...)
	machineNames         = []string{"birch", "cedar", "elm"}
)

// listed is an entry of a random list.
type listed struct {
	path, kind, text        string // kind is "file", "program", "template", "secret", "link" or "absent"
	role, owner, mode, then string
	keep                    bool
}

// release is a random bundle.
type release struct {
	file       []byte
	entries    []listed
	values     map[string]string // the value "site" by listed machine; "" has the shared one
	install    string            // a path that a package of before-files brings
	apply      string            // "ok", "fail" or "reboot"
	isRollback bool
}

// nextList changes a few entries of the newest list. It drops an entry, replaces it, or changes some of its keys.
func (h *history) nextList() (entries []listed) {
	if h.latest != nil {
		entries = slices.Clone(h.latest.entries)
	}

	// Taking back a file that somebody has changed has the most rules, so let that happen often.
	entries = slices.DeleteFunc(entries, func(old listed) bool {
		e := h.episodes[old.path]
		return e != nil && e.touched && !h.oneIn(3)
	})
	for range 1 + h.random.IntN(3) {
		entry := h.randomEntry()
		if len(entries) > 0 && h.oneIn(2) {
			entry = h.mix(entries[h.random.IntN(len(entries))], entry)
		}
		entries = slices.DeleteFunc(entries, func(old listed) bool { return old.path == entry.path })
		if !h.oneIn(5) {
			entries = append(entries, entry)
		}
	}
	return entries
}

func (h *history) randomEntry() listed {
	alice := strconv.Itoa(aliceID)
	entry := listed{
		path: h.pick(listedPaths...),
		kind: h.pick("file", "file", "program", "template", "secret", "link", "absent"),
		text: fmt.Sprint("ours-", h.random.IntN(3)), role: h.pick("", "", "", "", "web", "db"),
		owner: h.pick("", "", "", "", "0", alice, ":"+alice, "7:7"), mode: h.pick("", "", "", "0640", "0644", "0777"),
		then: h.pick("", "", "reload web", "reload db", "reload web db"), keep: h.oneIn(10),
	}
	if os.Geteuid() != 0 {
		entry.owner = ""
	}
	return entry
}

// mix returns old with some keys of other.
func (h *history) mix(old, other listed) listed {
	old.kind = h.pick(old.kind, other.kind)
	old.text = h.pick(old.text, other.text)
	old.owner = h.pick(old.owner, other.owner)
	old.mode = h.pick(old.mode, other.mode)
	old.then = h.pick(old.then, other.then)
	return old
}

// earlierList returns the list of one of the last three successful attempts.
func (h *history) earlierList() []listed {
	recent := h.successes[max(len(h.successes)-3, 0):]
	if len(recent) == 0 {
		return h.nextList()
	}
	return recent[h.random.IntN(len(recent))].entries
}

// nextValues mostly keeps the values and machines of the newest push, so that a template's result can stay the same.
func (h *history) nextValues() map[string]string {
	if h.latest != nil && h.latest.values != nil && !h.oneIn(3) {
		return h.latest.values
	}
	values := map[string]string{"": h.pick("north", "south")}
	for _, name := range machineNames {
		if h.oneIn(2) {
			values[name] = h.pick("only-"+name, values[""])
		}
	}
	return values
}

func (r *release) paceYAML(list []map[string]any) string {
	machines := map[string]any{}
	for name, site := range r.values {
		if name != "" {
			machines[name] = map[string]any{"values": map[string]string{"site": site}}
		}
	}
	values := map[string]string{"site": r.values[""]}
	encoded, _ := json.Marshal(map[string]any{"files": list, "values": values, "machines": machines})
	return string(encoded)
}

func (h *history) sign(entries []listed, apply string, isRollback bool) *release {
	r := &release{entries: entries, apply: apply, isRollback: isRollback}
	if h.oneIn(5) {
		r.install = h.pick(pathsInSystemFolders...)
	}
	r.values = h.nextValues()
	folder := files{"ready": "#!ready", "before-files": "#!install " + r.install, "apply": "#!" + apply}

	list := []map[string]any{}
	for i, e := range entries {
		entry := map[string]any{"to": e.path, "keep": e.keep}
		keys := map[string]string{"only": "role=" + e.role, "then": e.then}
		switch e.kind {
		case "link":
			entry["link"] = e.text
		case "absent":
			entry["absent"] = true
		default:
			name := fmt.Sprint("file", i)
			if e.kind == "template" || e.kind == "secret" {
				name += ".tmpl"
			}
			folder[name] = e.content("{{ .Labels.role }} {{ .Values.site }}", `{{ secret "password" }}`)
			keys["from"], keys["owner"], keys["mode"] = name, e.owner, e.mode
		}
		for key, value := range keys {
			if value != "" && value != "role=" {
				entry[key] = value
			}
		}
		list = append(list, entry)
	}
	if len(entries) > 0 || h.oneIn(2) { // A bundle without a list takes files back too.
		folder["pace.yaml"] = r.paceYAML(list)
	} else {
		r.values = nil
	}

	header := signed.Header{Fleet: fleet, Serial: h.nextSerial()}
	if isRollback {
		header.Origin.Restores = 1
	}
	r.file = h.key.PushWith(h.t, header, folder).File
	return r
}

// content returns what the entry's path must hold. A file that starts with #! is executable in the bundle.
func (e listed) content(inputs, password string) string {
	return map[string]string{
		"file": e.text, "program": "#!" + e.text, "template": e.text + " " + inputs,
		"secret": e.text + " " + password, "link": "-> " + e.text, "absent": nothing,
	}[e.kind]
}

// render returns the entries of r for this machine as it is now, by path. Their text is the expected content.
func (h *history) render(r *release) map[string]listed {
	site := cmp.Or(r.values[h.request.Name], r.values[""])
	rendered := map[string]listed{}
	for _, e := range r.entries {
		e.text = e.content(h.role+" "+site, h.password)
		if e.role == "" || e.role == h.role {
			rendered[e.path] = e
			h.ours[e.text] = true
		}
	}
	return rendered
}
