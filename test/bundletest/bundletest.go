// Package bundletest makes keys and signed bundles for tests.
package bundletest

import (
	"crypto/ed25519"
	"encoding/pem"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/bundle/pack"
	"pace-node/internal/format/signed"
	"pace-node/internal/rollout/upload"
)

// Key is an operator's key pair.
type Key struct {
	Signer ssh.Signer
	Public signed.Key
	File   string // the private key; the public key is in File + ".pub"
}

// NewKey creates a key without a passphrase.
func NewKey(t testing.TB) Key {
	t.Helper()
	_, private, err := ed25519.GenerateKey(nil)
	check(t, err)
	signer, err := ssh.NewSignerFromKey(private)
	check(t, err)
	block, err := ssh.MarshalPrivateKey(private, "ops")
	check(t, err)
	public := signed.Key{PublicKey: signer.PublicKey(), Comment: "ops"}
	folder := Folder(t, map[string]string{"ops": string(pem.EncodeToMemory(block)), "ops.pub": public.String() + "\n"})
	return Key{signer, public, filepath.Join(folder, "ops")}
}

// Lock encrypts the key's file with a passphrase.
func (k Key) Lock(t testing.TB, passphrase string) {
	t.Helper()
	file, err := os.ReadFile(k.File)
	check(t, err)
	private, err := ssh.ParseRawPrivateKey(file)
	check(t, err)
	block, err := ssh.MarshalPrivateKeyWithPassphrase(private, "ops", []byte(passphrase))
	check(t, err)
	check(t, os.WriteFile(k.File, pem.EncodeToMemory(block), 0o600))
}

// Folder returns a temporary folder with files, given as content by relative path.
func Folder(t testing.TB, files map[string]string) string {
	t.Helper()
	folder := t.TempDir()
	check(t, os.Chmod(folder, 0o700)) // All is private, as with umask 077.
	for name, content := range files {
		path := filepath.Join(folder, name)
		check(t, os.MkdirAll(filepath.Dir(path), 0o700))
		check(t, os.WriteFile(path, []byte(content), 0o600))
	}
	return folder
}

// Bundle returns a signed bundle file. files must include an apply script.
func (k Key) Bundle(t testing.TB, fleet string, serial int64, files map[string]string) []byte {
	t.Helper()
	return k.BundleFor(t, fleet, serial, nil, files)
}

// BundleFor is Bundle for the machines that only selects.
func (k Key) BundleFor(t testing.TB, fleet string, serial int64, only []string, files map[string]string) []byte {
	t.Helper()
	return k.Push(t, fleet, serial, only, files).File
}

// Push is BundleFor for files that may be large. Set the result's Policy, and call its Send.
func (k Key) Push(t testing.TB, fleet string, serial int64, only []string, files map[string]string) upload.Push {
	t.Helper()
	return k.PushWith(t, signed.Header{Fleet: fleet, Serial: serial, Only: only}, files)
}

// PushWith is Push with any header.
func (k Key) PushWith(t testing.TB, header signed.Header, files map[string]string) upload.Push {
	t.Helper()
	packed, err := pack.Folder(Folder(t, files), pack.Filter{})
	check(t, err)
	file, err := signed.Sign(packed.Archive, header, k.Signer)
	check(t, err)
	return upload.Push{File: file, ReadPiece: packed.ReadPiece}
}

// Random returns content that cannot be compressed. With the same seed, a longer result starts with a shorter one.
func Random(seed byte, size int) string {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data) // It never fails.
	return string(data)
}

// Pad adds content to files as several small files, so that it makes the bundle's own file larger.
// They are called name, name-1, name-2 and so on.
func Pad(files map[string]string, name, content string) {
	for i := 0; i == 0 || content != ""; i++ {
		size := min(len(content), signed.MaxSmallFile)
		files[strings.TrimSuffix(fmt.Sprint(name, "-", i), "-0")] = content[:size]
		content = content[size:]
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Archive returns files as "pacectl run --folder" packs them.
func Archive(t testing.TB, files map[string]string) []byte {
	packed, err := pack.ForRun(Folder(t, files), pack.Filter{})
	check(t, err)
	return packed.Archive
}
