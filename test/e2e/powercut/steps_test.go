//go:build e2e && nightly

package powercut

import (
	"crypto/tls"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
)

// step is one change to a running fleet.
type step struct {
	name string
	// command makes the change. Its exit status 0 is the acknowledgement.
	command func() *exec.Cmd
	// waits is set if the acknowledgement also promises that the change has arrived on the machines.
	waits bool
	// isCommitted asks the voter whether its state has the change.
	isCommitted func() bool
	// hasArrived reports whether a machine's disk has the change. It needs no running node.
	hasArrived func(*machine) bool
}

func (f *fleet) approval() step {
	request := f.learner.Asks(f.voter.Node)
	return step{
		name:        "approval",
		command:     func() *exec.Cmd { return f.voter.command("pace-node", "--enroll-approve="+request) },
		isCommitted: func() bool { return len(f.state().Members) == 2 },
		hasArrived: func(m *machine) bool {
			return m == f.voter || strings.Contains(m.disk.read("state/formation.json"), `"learner"`)
		},
	}
}

// label is acknowledged as soon as the voter has committed it.
func (f *fleet) label(hostName string) step {
	s := f.values(hostName)
	s.name = "label"
	s.command = func() *exec.Cmd { return f.signed("label", "--all", "tls-name="+hostName, "--no-wait") }
	s.waits = false
	return s
}

// values lets the helper give each machine new values and a certificate.
func (f *fleet) values(hostName string) step {
	return step{
		name:    "values",
		command: func() *exec.Cmd { return f.signed("label", "--all", "tls-name="+hostName) },
		waits:   true,
		isCommitted: func() bool {
			members := f.state().Members
			return !slices.ContainsFunc(members, func(m member) bool { return m.Labels["tls-name"] != hostName })
		},
		hasArrived: func(m *machine) bool {
			ssl := m.disk.path(valuesDir + "ssl")
			pair, err := tls.LoadX509KeyPair(ssl+"/certificate.pem", ssl+"/private.pem")
			return err == nil && pair.Leaf.VerifyHostname(hostName) == nil &&
				strings.Contains(m.disk.read(valuesDir+"configuration.json"), hostName)
		},
	}
}

// secret sets a secret, which the apply script of an earlier push copies.
func (f *fleet) secret(value string) step {
	return step{
		name: "secret",
		command: func() *exec.Cmd {
			cmd := f.signed("secret", "set", "password", "--all")
			cmd.Stdin = strings.NewReader(value)
			return cmd
		},
		waits:       true,
		isCommitted: func() bool { return strings.Contains(f.voter.Run("secret", "list", "--json"), `"password"`) },
		hasArrived:  func(m *machine) bool { return m.disk.read(secretFile) == value },
	}
}

// push places one file of many blocks, and lets a script write another.
func (f *fleet) push(name string) step {
	content := strings.Repeat(name+"\n", 10_000)
	f.placed = append(f.placed, content)

	dir := f.voter.disk.dir
	site := bundletest.Folder(f.t, map[string]string{
		"pace.yaml": fmt.Sprintf("files: [{from: content, to: %q}]", dir+"/"+placedFile),
		"content":   content,
	})
	lab.Script(f.t, site+"/apply", fmt.Sprintf(`cd %q || exit
printf %q >%s
secret=$PACE_PROVISIONED/secrets/password
[ ! -e "$secret" ] || cp "$secret" %s`, dir, name, appliedFile, secretFile))

	return step{
		name:        name,
		command:     func() *exec.Cmd { return f.signed("push", site, "--soak=0", "--message="+name) },
		waits:       true,
		isCommitted: func() bool { return strings.Contains(f.voter.Run("history", "--json"), name) },
		hasArrived: func(m *machine) bool {
			return m.disk.read(placedFile) == content && m.disk.read(appliedFile) == name
		},
	}
}
