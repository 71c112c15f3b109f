//go:build unix

package executor_test

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"encoding/pem"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"pace-node/internal/cli/sshkey"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

func TestSignaturesWorkWithOpenSSH(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; make test-all runs it")
	}
	if _, err := exec.LookPath("ssh-keygen"); err != nil {
		t.Skip("needs ssh-keygen")
	}
	keygen := func(input string, args ...string) string {
		cmd := exec.Command("ssh-keygen", args...)
		cmd.Stdin = strings.NewReader(input)
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("ssh-keygen %v: %v: %s", args, err, out)
		}
		return string(out)
	}
	for kind, bits := range map[string]string{"ed25519": "256", "ecdsa": "384", "rsa": "2048"} {
		path := filepath.Join(t.TempDir(), kind)
		keygen("", "-t", kind, "-b", bits, "-N", "", "-f", path)
		signer, err := sshkey.LoadSigner(path+".pub", nil)
		check(t, err)
		public, err := sshkey.LoadKey(path + ".pub")
		check(t, err)
		file, err := signed.Sign([]byte("archive"), signed.Header{Fleet: fleet, Serial: 1}, signer)
		check(t, err)
		parts := strings.SplitAfterN(strings.TrimSuffix(string(file), "archive"), "\n", 2)
		line, dir := parts[0], bundletest.Folder(t, files{"sig": parts[1], "allowed": "ops " + public.String()})
		keygen(line, "-Y", "verify", "-n", "pace-bundle", "-I", "ops", "-f", dir+"/allowed", "-s", dir+"/sig")

		for namespace, valid := range map[string]bool{"pace-bundle": true, "git": false} {
			signature := keygen(line, "-Y", "sign", "-n", namespace, "-f", path)
			h, err := signed.ReadHeader(strings.NewReader(line + signature))
			if (err == nil) != valid || valid && h.Key != public.Fingerprint() {
				t.Errorf("%s, namespace %s: %+v, %v", kind, namespace, h, err)
			}
		}
	}
}

func TestDefaultKeyWithPassphraseOrAgent(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; make test-all runs it")
	}
	private, err := rsa.GenerateKey(rand.Reader, 2048)
	check(t, err)
	block, err := ssh.MarshalPrivateKeyWithPassphrase(private, "", []byte("right"))
	check(t, err)
	home, socket := bundletest.Folder(t, files{".ssh/id_rsa": string(pem.EncodeToMemory(block))}), socketPath(t)
	t.Setenv("HOME", home)
	t.Setenv("SSH_AUTH_SOCK", socket)
	signs := func(passphrase string) bool {
		signer, err := sshkey.LoadSigner("", func(string) ([]byte, error) { return []byte(passphrase), nil })
		if err != nil {
			return false
		}
		public, err := sshkey.LoadKey("")
		check(t, err)
		file, err := signed.Sign([]byte("archive"), signed.Header{Fleet: fleet, Serial: 1}, signer)
		check(t, err)
		h, err := signed.ReadHeader(bytes.NewReader(file))
		check(t, err)
		return h.Key == public.Fingerprint()
	}
	if !signs("right") || signs("wrong") {
		t.Error("without an agent, only the right passphrase must sign")
	}

	keyring := agent.NewKeyring()
	check(t, keyring.Add(agent.AddedKey{PrivateKey: private}))
	listener, err := net.Listen("unix", socket)
	check(t, err)
	defer listener.Close()
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			defer conn.Close()
			go agent.ServeAgent(keyring, conn)
		}
	}()
	if !signs("wrong") {
		t.Error("the agent did not sign for a locked key file")
	}
	check(t, os.RemoveAll(home))
	if !signs("wrong") {
		t.Error("the agent did not sign without a key file")
	}
}

func TestLimitsOfASignedSelector(t *testing.T) {
	key := bundletest.NewKey(t)
	reads := func(only ...string) bool {
		header := signed.Header{Fleet: fleet, Serial: 1, Only: only}
		long := strings.Repeat("<", 200) // JSON needs six bytes for each.
		header.Origin.Author, header.Origin.Commit, header.Origin.Message = long, long, long
		file, err := signed.Sign([]byte("archive"), header, key.Signer)
		check(t, err)
		_, err = signed.ReadHeader(bytes.NewReader(file))
		return err == nil
	}
	if !reads(slices.Repeat([]string{"a=" + strings.Repeat("<", 30)}, 32)...) {
		t.Error("the largest selector is refused")
	}
	for _, only := range [][]string{
		{"voter"}, {"a=b", "failed"}, {""}, slices.Repeat([]string{"a=b"}, 33), {strings.Repeat("a", 1025)},
	} {
		if reads(only...) {
			t.Errorf("%.40q is accepted", only)
		}
	}
}

func TestTwoPushesInOneSecond(t *testing.T) {
	m, now := newMachine(t, ""), time.Now()
	first := signed.NextSerial(now, now.Add(59*time.Minute).Unix()) // what a hostile leader would report
	m.applies(m.bundle(first, "first"))
	m.applies(m.bundle(signed.NextSerial(now, first), "second"))
	m.applies(m.bundle(signed.NextSerial(now.Add(time.Minute), 0), "later"))
}
