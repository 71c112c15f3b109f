//go:build packages

package acceptance

import (
	"fmt"
	"regexp"
	"strings"
)

// placeFiles pushes a list of files, and then one that fails. Under Wine, the list has no command.
func (s *scenario) placeFiles() {
	const password = `a&b"c\d$e`
	if output, ok := s.Leader.ExecWithInput(password, "secret", "set", "password", "--to="+s.id, "--key="+s.key); !ok {
		s.t.Fatalf("cannot set a secret:\n%s", output)
	}

	list := fmt.Sprintf("files:\n  - from: shop/\n    to: '%s'\n", s.shop)
	if !s.Wine {
		list += "    then: " + s.reload + "\n"
	}
	has := func(name, want string) {
		s.t.Helper()
		content, _ := s.Target.Download(s.shop + name)
		if got := strings.Join(strings.Fields(string(content)), " "); got != want {
			s.t.Fatalf("%s has %q, want %q", s.shop+name, got, want)
		}
	}

	s.push(true, map[string]string{
		"pace.yaml": list, "shop/shop.conf": "good\n", "shop/login.tmpl": `{{ secret "password" }}`,
	})
	has("shop.conf", "good")
	has("login", password)

	s.contains(s.push(false, map[string]string{
		"pace.yaml": list, "shop/shop.conf": "bad\n", "shop/new.conf": "bad\n", s.script: s.header + "exit 7\n",
	}), "reverted")
	has("shop.conf", "good")
	has("login", password)
	has("new.conf", "")
	if s.Wine { // It has no real access lists either.
		return
	}

	has("loaded", "good bad good")
	for name, wantPrivate := range map[string]bool{"login": true, "shop.conf": false} {
		permissions := s.run(s.Target, append(s.listFile, s.shop+name)...)
		if regexp.MustCompile(s.private).MatchString(permissions) != wantPrivate {
			s.t.Fatalf("only the file with the secret must be private:\n%s", permissions)
		}
	}
}
