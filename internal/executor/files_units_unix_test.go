//go:build unix

package executor_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// newServerWithSystemd returns a server that traces the last word of each command, and runs none.
func newServerWithSystemd(t *testing.T) *server {
	s := newServer(t)
	for _, folder := range []string{"/run/systemd/system", "/usr/lib/systemd/system"} {
		check(t, os.MkdirAll(s.root+folder, 0o755))
	}
	s.create("/usr/lib/systemd/system/nginx.service", "from its package", os.Geteuid(), 0o644)

	var words []string
	s.options.Exec = func(_ context.Context, script string, _ []string, _ io.Writer) error {
		if filepath.Base(script) == "apply" {
			return errors.New("apply fails")
		}
		if _, err := os.Stat(s.trace); err != nil {
			words = nil
		}
		content, _ := os.ReadFile(script)
		fields := strings.Fields(string(content))
		words = append(words, fields[len(fields)-1])
		return os.WriteFile(s.trace, []byte(strings.Join(words, " ")), 0o600)
	}
	s.reboot()
	return s
}

func TestSystemdReloadsAroundTheCommands(t *testing.T) {
	const units = "to: /etc/systemd/system/"
	const (
		shop     = "then: shop, " + units + "shop.service, from: "
		timer    = "then: timer, from: one, " + units + "job.timer"
		dropIn   = "then: timer, from: one, " + units + "job.timer.d/often.conf"
		enabled  = "then: timer, link: ../job.timer, " + units + "timers.target.wants/job.timer"
		mask     = "then: stop, link: /dev/null, " + units
		override = "then: nginx, from: one, " + units + "nginx.service"
	)
	for name, test := range map[string]struct {
		before, after []string
		want          string
	}{
		"a unit changes":          {[]string{shop + "one"}, []string{shop + "two"}, "daemon-reload shop"},
		"a unit has no command":   {nil, []string{"from: one, " + units + "a.service"}, "daemon-reload"},
		"another file changes":    {[]string{timer}, []string{timer, "from: one, to: /etc/a, then: a"}, "a"},
		"a timer goes":            {[]string{timer, dropIn, enabled}, nil, "timer daemon-reload"},
		"a drop-in goes":          {[]string{timer, dropIn}, []string{timer}, "daemon-reload timer"},
		"a package's unit is due": {[]string{override}, nil, "daemon-reload nginx"},
		"a timer is masked":       {[]string{timer}, []string{mask + "job.timer"}, "stop daemon-reload"},
		"nginx is masked":         {nil, []string{mask + "nginx.service"}, "stop daemon-reload"},
		"nginx is unmasked":       {[]string{mask + "nginx.service"}, nil, "daemon-reload stop"},
		"a timer goes, and a unit changes": {
			[]string{shop + "one", timer},
			[]string{shop + "two", "absent: true, then: stop, " + units + "job.timer"},
			"stop daemon-reload shop",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServerWithSystemd(t)
			s.places(test.before...)
			os.Remove(s.trace)
			s.places(test.after...)
			s.ran(test.want)
		})
	}

	t.Run("a revert", func(t *testing.T) {
		s := newServerWithSystemd(t)
		s.places(shop + "one")
		s.reverts(1, shop+"two")
		s.ran("daemon-reload shop daemon-reload shop daemon-reload shop")
	})
}
