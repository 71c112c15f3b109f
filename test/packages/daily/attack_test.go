//go:build linux && packages

package daily

import (
	"crypto/rand"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/executor"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/config"
	"pace-node/test/bundletest"
	"pace-node/test/packages/kit"
)

// attackRoot goes around the leader's checks: the service's account hands Bob's work straight to the laptop's executor.
// Each refusal must name Bob's key, so it has no other cause.
func (l *lab) attackRoot() {
	alice := l.alice.key()
	bob := l.bob.key()
	node := l.laptop.Node()
	self := trust.Identity{Fleet: node.Fleet(), Machine: node.ID}
	now := time.Now().Unix()
	serial := now + 60 // newer than all that the laptop has

	run := func(key bundletest.Key, trace string) kit.Result {
		command := signed.Command{
			ID: rand.Text(), Fleet: self.Fleet, Machines: signed.NewMachineTree(self.Machine).Root(),
			Began: now, Signed: now, Argv: []string{"touch", trace}, Timeout: time.Minute,
		}
		document, err := signed.SignDocument(signed.CommandNamespace, command, key.Signer)
		kit.Must(l.t, err)

		order := messages.RunOrder{ID: command.ID, Signed: string(document)}
		return l.laptop.CallRoot(object{"method": "command", "command": object{"order": order, "identity": self}}, nil)
	}
	push := func(key bundletest.Key, secrets ...string) kit.Result {
		file := key.Bundle(l.t, self.Fleet, serial, map[string]string{"apply": "#!/bin/sh\ntouch /root/by-bob\n"})
		job := executor.Request{Fleet: self.Fleet, Machine: self.Machine}
		job.Secrets.Signed = secrets
		return l.laptop.CallRoot(object{"method": "start", "job": job}, file)
	}
	secret := bob.Secret(l.t, self.Fleet, "db-password", serial, "bobs-revenge", "all")

	run(bob, "/root/by-bob").Contains(l.bob.fingerprint)
	push(bob).Contains(l.bob.fingerprint)
	push(alice, secret).Contains(l.bob.fingerprint)

	run(alice, "/root/by-alice") // control
	l.laptop.Until("ls /root/by-*").Prints("/root/by-alice")
}

// attackLabels tries to give the database another role: as a member of pace-admin, and then straight at the executor.
// Bob's key is removed by now. It comes last, because its bundles are newer than the fleet's.
func (l *lab) attackLabels() {
	alice := l.alice.key()
	bob := l.bob.key()
	node := l.laptop.Node()
	serial := time.Now().Unix() + 120

	l.voter.Run(`su alice -c "ssh-keygen -q -t ed25519 -N '' -f ~/own"`)
	l.voter.Try("su alice -c 'pacectl label host3 role=lab'").Fails()
	l.voter.Try("su alice -c 'pacectl label host3 role=lab --key=/home/alice/own'").Exits(config.ExitRefused)
	l.bob.isRefused("pacectl label host3 role=lab")

	label := func(key bundletest.Key, serial int64, selector, change string) string {
		return key.Labels(l.t, bundletest.LabelChange(node.Fleet(), node.ID, serial, selector, change))
	}
	start := func(trace string, changes []string, signedSecrets ...string) kit.Result {
		serial++
		script := "#!/bin/sh\n" + `echo "$PACE_LABEL_role" $(cat "$PACE_PROVISIONED"/secrets/*) >` + trace +
			"\nfalse" // After a success, the executor would wait for the node's network test.
		file := alice.Bundle(l.t, node.Fleet(), serial, map[string]string{"apply": script})
		job := executor.Request{
			Fleet: node.Fleet(), Machine: node.ID, Name: "host3", LabelChanges: changes,
			Secrets: messages.SecretUpdate{Signed: signedSecrets},
		}
		return l.laptop.CallRoot(object{"method": "start", "job": job}, file)
	}
	labSecret := alice.Secret(l.t, node.Fleet(), "lab-key", serial, "for-the-lab", "role=lab")

	start("/root/attacked", nil, labSecret).Contains("lab-key")
	start("/root/attacked", []string{
		label(bundletest.NewKey(l.t), serial, "host3", "role=lab"),
		label(bob, serial, "host3", "role=lab"),
		label(bob, serial, "host3", "role-"),
		label(alice, 1, "host3", "role=lab"),     // older than the machine's role
		label(alice, serial, "lab7", "role=lab"), // a voter has answered that name with this id
	})
	l.laptop.Until("grep . /root/attacked").Prints("db tuna-salad") // It keeps its own role and its own secret.

	l.laptop.AwaitFailedAttempt() // The control follows.
	start("/root/control", []string{label(alice, serial, "host3", "role=lab")}, labSecret)
	l.laptop.Until("grep . /root/control").Prints("lab for-the-lab")
}

// attackTargets hands the executor the pushes that a hacked voter could choose. The laptop begins in staging.
func (l *lab) attackTargets() {
	alice := l.alice.key()
	node := l.laptop.Node()
	serial := time.Now().Unix() + 240

	// Each script fails, because after a success the executor would wait for the node's network test.
	start := func(name string, serial int64, only string, job executor.Request) kit.Result {
		l.laptop.AwaitFailedAttempt()
		script := "#!/bin/sh\necho " + name + ` $PACE_LABEL_env $(cat "$PACE_PROVISIONED"/secrets/*) >>/root/targets` +
			"\nfalse"
		file := alice.BundleFor(l.t, node.Fleet(), serial, []string{only}, map[string]string{"apply": script})
		job.Fleet, job.Machine, job.Name = node.Fleet(), node.ID, "host3"
		return l.laptop.CallRoot(object{"method": "start", "job": job}, file)
	}
	relabel := bundletest.LabelChange(node.Fleet(), node.ID, serial, "host3", "env=prod")
	inProduction := executor.Request{
		LabelChanges: []string{alice.Labels(l.t, relabel)},
		Secrets: messages.SecretUpdate{
			Signed: []string{alice.Secret(l.t, node.Fleet(), "prod-key", serial, "for-production", "env=prod")},
		},
	}

	start("staging", serial+2, "env=staging", executor.Request{}) // control
	start("replayed", serial+1, "env=staging", executor.Request{}).Contains(trust.ErrOlder.Error())
	start("misdirected", serial+3, "env=prod", executor.Request{}).Contains(trust.ErrNotSelected.Error())
	start("thief", serial+3, "env=staging", inProduction).Contains(trust.ErrNotSelected.Error())
	start("production", serial+1, "env=prod", inProduction) // control: other labels allow an older push

	l.laptop.AwaitFailedAttempt()
	l.laptop.Run("cat /root/targets").Prints("staging staging", "production prod for-production")
}

type object = map[string]any

func (p person) key() bundletest.Key {
	p.t.Helper()
	signer, err := ssh.ParsePrivateKey([]byte(p.workstation.Run("cat ~" + p.name + "/.ssh/id_ed25519").Output))
	kit.Must(p.t, err)
	return bundletest.Key{Signer: signer}
}
