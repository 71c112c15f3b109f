//go:build linux && packages

package kit

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"pace-node/internal/util/display"
)

// Reader follows the manual word for word, on the machines alder, birch and cedar.
// It types in a terminal, as an ordinary user with sudo.
type Reader struct {
	Alder, Birch, Cedar *Host

	t     *testing.T
	hosts map[string]*Host // by name
}

// NewReader gives three hosts those names, and installs pace-node. birch and cedar then ask alder to join.
func NewReader(t *testing.T, alder, birch, cedar *Host) *Reader {
	r := &Reader{alder, birch, cedar, t, map[string]*Host{"alder": alder, "birch": birch, "cedar": cedar}}
	for name, h := range r.hosts {
		h.Run("hostname "+name, "useradd -m reader")
		h.Write("/etc/sudoers.d/reader", "reader ALL=(ALL) NOPASSWD: ALL")
		h.Write("/srv/answers", `{"Type yes to confirm:": "yes", "Enter to skip\\)": "yes"}`)
		h.Copy(Person, "/usr/local/bin/person")
	}

	alder.Found(New)
	birch.Install(New)
	cedar.Install(New)
	for _, h := range []*Host{birch, cedar} {
		alder.Until("pacectl approve --list --json | grep -q " + h.Node().ID)
	}
	return r
}

// Person is a script that runs a command in a terminal, and answers its questions.
const Person = Root + "test/packages/kit/person"

// Type runs a command in the reader's home folder, and answers each question with yes.
// With -v, the test prints a transcript.
func (r *Reader) Type(h *Host, command string) Result {
	r.t.Helper()
	result := h.Try("runuser -l reader -c " +
		display.SingleQuote("person /srv/answers sh -c "+display.SingleQuote(command)))
	r.t.Logf("$ %s\n%s", command, result.Output)
	return result
}

var (
	codeBlock = regexp.MustCompile("(?s)```[a-z]+\n(.*?)```")
	prompt    = regexp.MustCompile(`(?m)^([a-z]+)\$ (.*)\n`)
)

// Block returns a page's first block of code that contains a text.
func Block(t *testing.T, page, text string) string {
	t.Helper()
	content, err := os.ReadFile(Root + page)
	Must(t, err)
	for _, match := range codeBlock.FindAllStringSubmatch(string(content), -1) {
		if strings.Contains(match[1], text) {
			return match[1]
		}
	}
	t.Fatalf("%s has no block with %q", page, text)
	return ""
}

// Follow types the commands of a Block. Each must succeed, and print the lines that the page shows.
// The reader saves a file that the page shows with cat, and puts a command with --watch into a unit.
func (r *Reader) Follow(page, text string) {
	r.t.Helper()
	block := Block(r.t, page, text)
	outputs := prompt.Split(block, -1)[1:]
	for i, match := range prompt.FindAllStringSubmatch(block, -1) {
		h, command := r.hosts[match[1]], match[2]
		if file, isShown := strings.CutPrefix(command, "cat "); isShown {
			h.Run("runuser -l reader -c " + display.SingleQuote("cat >"+file+" <<'END'\n"+outputs[i]+"END"))
			continue
		}
		if strings.Contains(command, " --watch") {
			r.Watch(h, strings.TrimPrefix(command, "sudo "))
			continue
		}

		r.Alder.AwaitMachines(3, "status", "online") // A person types more slowly than machines connect.
		result := r.Type(h, command).Exits(0)
		for line := range strings.Lines(outputs[i]) {
			result.Contains(strings.Split(strings.TrimSpace(line), "…")...)
		}
	}
}

// Watch runs a command in the unit of docs/provisioning/values.md.
func (r *Reader) Watch(h *Host, command string) {
	r.t.Helper()
	unit := Block(r.t, "docs/provisioning/values.md", "ExecStart=")
	h.Write("/etc/systemd/system/shop-values.service",
		regexp.MustCompile("ExecStart=.*").ReplaceAllLiteralString(unit, "ExecStart="+command))
	h.Run("systemctl daemon-reload", "systemctl enable shop-values", "systemctl restart shop-values")
}

// StartShop starts the manual's service shop. It is nginx, without privileges, and server has more of its settings.
// On port 8080, it serves the values that it found when it started.
func (h *Host) StartShop(server ...string) {
	h.t.Helper()
	h.Write("/etc/shop/nginx.conf", "daemon off; pid /run/shop/pid; error_log stderr; events {}",
		"http { access_log off; server { listen 8080; root /run/shop; index configuration.json;",
		strings.Join(server, "\n"), "} }")
	h.Write("/etc/systemd/system/shop.service", "[Service]", "User=shop", "RuntimeDirectory=shop",
		"TemporaryFileSystem=/var/lib/nginx:mode=1777",
		"ExecStartPre=-cp /etc/shop/values/configuration.json /run/shop/",
		"ExecStart=nginx -c /etc/shop/nginx.conf")
	h.Run("id shop || useradd --system --user-group shop", "systemctl daemon-reload", "systemctl restart shop")
	h.Until("curl -sS http://127.0.0.1:8080")
}

// ShopServes waits until the service of StartShop has started with a value.
func (h *Host) ShopServes(column, value string) {
	h.t.Helper()
	h.Until(`curl -sS http://127.0.0.1:8080 | grep -F '"` + column + `": "` + value + `"'`)
}
