package host

import (
	"cmp"
	"context"
	"os"
	"runtime"
	"strings"
	"sync"
	"time"
	"unicode"
)

// maxName is the longest name of a machine, in bytes.
const maxName = 64

// Name returns the current host name as a valid machine name, or "" if it is unknown.
func Name() string {
	name, _ := os.Hostname()
	if runtime.GOOS == "darwin" {
		name = cmp.Or(thisMac.get(Run, time.Now()), name)
	}
	return plainName(name)
}

// macName is the name that a Mac's administrator has set. The kernel's host name changes with the network.
type macName struct {
	mu    sync.Mutex
	name  string
	asked time.Time
}

var thisMac macName

// get returns "" if the name is unknown. It asks at most once a minute, and keeps the last name if that fails.
func (m *macName) get(run Runner, now time.Time) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if now.Sub(m.asked) < time.Minute {
		return m.name
	}

	m.asked = now
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for _, key := range []string{"HostName", "LocalHostName"} { // Most Macs have only the second.
		if name, err := run(ctx, "/usr/sbin/scutil", "--get", key); err == nil && name != "" {
			m.name = name
			break
		}
	}
	return m.name
}

// plainName turns a host name into a valid machine name. It removes unprintable characters.
// If the name is too long, it drops the domain: alder.example.com would become alder.
func plainName(host string) string {
	if len(host) > maxName {
		host, _, _ = strings.Cut(host, ".")
	}

	dropUnprintable := func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1 // strings.Map drops the character.
		}
		return r
	}
	host = strings.ToValidUTF8(host, "")
	host = strings.TrimSpace(strings.Map(dropUnprintable, host))
	host = host[:min(len(host), maxName)]
	return strings.ToValidUTF8(host, "") // The cut may have split a character.
}
