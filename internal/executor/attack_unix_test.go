//go:build unix

package executor_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"io"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

func TestForgedBundlesRunNowhere(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		old := m.bundle(10, "old")
		m.applies(old)
		m.applies(m.bundle(20, "current"))
		m.reboot()
		evil := files{"apply": m.script("evil")}
		good := m.bundle(30, "good")
		h, err := signed.ReadHeader(bytes.NewReader(good))
		check(t, err)
		line, archive := good[:bytes.IndexByte(good, '\n')+1], good[len(h.Raw):]
		changed := slices.Clone(good)
		changed[len(h.Raw)+4]++ // gzip's timestamp, which only the digest protects

		stranger := bundletest.NewKey(t).Bundle(t, fleet, 30, evil)
		m.refuses("untrusted key", stranger, trust.ErrUntrusted)
		m.refuses("refused while sending", append(stranger, make([]byte, 4<<20)...), trust.ErrUntrusted)
		m.refuses("other fleet", m.key.Bundle(t, "other", 30, evil), trust.ErrFleet)
		m.refuses("older", old, trust.ErrOlder)
		m.refuses("reused serial", m.bundle(20, "evil"), trust.ErrOlder)
		m.refuses("changed header", bytes.Replace(old, []byte(":10,"), []byte(":40,"), 1), signed.ErrDamaged)
		m.refuses("changed archive", changed, signed.ErrDamaged)
		m.refuses("unsigned", slices.Concat(line, archive), signed.ErrDamaged)
		for _, size := range []int{0, len(line), len(h.Raw) - 1, len(h.Raw), len(good) - 1} {
			m.refuses("cut off", good[:size], signed.ErrDamaged)
		}
		m.applies(good)
		m.ran("old current good")
	})
}

func TestStolenKeyWorksUntilRemoved(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		stolen := m.bundle(math.MaxInt64, "thief")
		m.applies(stolen)
		check(t, m.home.Distrust(t.Context(), m.key.Public.Fingerprint()))
		m.refuses("no key", stolen, trust.ErrNoKeys)
		m.key = bundletest.NewKey(t)
		check(t, m.home.Trust(t.Context(), m.key.Public))
		m.refuses("removed key", stolen, trust.ErrUntrusted)

		// The thief's serial blocks nothing, and reverting does not run the thief's bundle.
		check(t, m.start(m.bundle(1, "broken", "false")))
		m.ends(online, messages.Failed, 0)
		m.applies(m.bundle(2, "fixed"))
		m.ran("thief broken undo-broken fixed")
	})
}

func TestHostileArchives(t *testing.T) {
	m := newMachine(t, "")
	// with returns a signed bundle of a valid apply and an empty entry.
	with := func(entry tar.Header) []byte {
		var archive bytes.Buffer
		zipped := gzip.NewWriter(&archive)
		w := tar.NewWriter(zipped)
		script := m.script("apply", "ls -l tool")
		check(t, w.WriteHeader(&tar.Header{Name: "apply", Mode: 0o755, Size: int64(len(script))}))
		io.WriteString(w, script)
		check(t, w.WriteHeader(&entry))
		check(t, zipped.Close())
		file, err := signed.Sign(archive.Bytes(), signed.Header{Fleet: fleet, Serial: 1}, m.key.Signer)
		check(t, err)
		return file
	}
	for _, entry := range []tar.Header{
		{Name: "../../escaped"},
		{Name: "a/../../../escaped"},
		{Name: filepath.Join(m.home.Dir, "escaped")},
		{Name: strings.Repeat("deep/", 200) + "x"},
		{Name: "symlink", Typeflag: tar.TypeSymlink, Linkname: "/etc"},
		{Name: "hardlink", Typeflag: tar.TypeLink, Linkname: m.home.KeysFile},
		{Name: "device", Typeflag: tar.TypeBlock},
		{Name: "fifo", Typeflag: tar.TypeFifo},
		{Name: "bomb", Size: math.MaxInt64},
	} {
		m.refuses(entry.Name, with(entry), signed.ErrDamaged)
	}
	m.refuses("duplicate", with(tar.Header{Name: "apply"}), os.ErrExist)
	check(t, os.Remove(m.journalPath(""))) // It must be empty.
	if left, err := os.ReadDir(m.home.Dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
	if mode := m.applies(with(tar.Header{Name: "tool", Mode: 0o6777})).Output[:10]; strings.Contains(mode, "s") {
		t.Errorf("a setuid file got mode %s", mode)
	}
	m.ran("apply")
}

// The service's account can send anything to the socket. The package tests check its file permissions.
func TestHostileServiceAccount(t *testing.T) {
	m := newMachine(t, socketPath(t))
	send := func(text string) {
		conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: m.home.Socket})
		check(t, err)
		defer conn.Close()
		io.WriteString(conn, text)
		conn.CloseWrite()
		io.Copy(io.Discard, conn)
	}
	start := func(fields string) string { return `{"method":"start","job":{"fleet":"` + fleet + `",` + fields + `}}` }
	good := string(m.bundle(1, "good", `ls "$PACE_PROVISIONED"`))
	for _, attack := range []string{
		"\x00\xff",
		`{"method":"trust"}`,
		`{"method":"confirm","attempt":1}`,
		start(`"name":"`+strings.Repeat("x", 9<<20)+`"`) + good,
		start(`"files":{"../bundle/planted":""}`) + good,
		start(`"files":{"/planted":""}`) + good,
	} {
		send(attack)
		m.ends(online, messages.Idle, 0)
	}
	// Control: the same call works with a harmless file. The executor ignores the path.
	send(start(`"files":{"harmless":""},"Provisioned":"/etc"`) + good)
	if output := m.ends(online, messages.Applied, 1).Output; output != "harmless\nsecrets\n" {
		t.Errorf("provisioned files: %q", output)
	}

	// Even a careless script does not run names and labels.
	evil := filepath.Join(bundletest.Folder(t, files{"evil": m.script("evil")}), "evil")
	careless := m.bundle(2, "careless", `eval "echo $PACE_NAME $PACE_UPGRADE"`, `sh "./$PACE_LABEL_role" || :`)
	for _, value := range []string{"$(sh " + evil + ")", "x\nsh " + evil, strings.Repeat("../", 20) + evil, "undo"} {
		m.request.Name, m.request.Upgrade = value, value
		check(t, m.home.ExpectLabels(fleet, map[string]string{"role": value}))
		m.applies(careless)
	}
	m.ran("good careless careless careless careless undo-careless")
}

func TestDamagedStateRefusesBundles(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		m.applies(m.bundle(2, "new"))
		state := filepath.Join(m.home.Dir, "state.json")
		check(t, os.Truncate(state, 10))
		m.reboot()
		if m.start(m.bundle(1, "old")) == nil {
			t.Fatal("an older bundle was accepted")
		}
		check(t, os.Remove(state))
		m.applies(m.bundle(1, "old"))
	})
}

// Without a root unit, a fleet's id is only a claim of the leader.
func TestSwitchingFleetsAllowsNoDowngrade(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		foreign := func(serial int64) []byte {
			return m.key.Bundle(t, "other", serial, files{"apply": m.script("foreign")})
		}
		m.alsoTrustsIn("other")
		old := m.bundle(10, "old")
		m.applies(old)
		m.applies(m.bundle(20, "current"))
		m.request.Fleet = "other"
		check(t, m.home.ForgetIdentity())
		m.refuses("older, for the other fleet", foreign(15), trust.ErrOlder)
		m.applies(foreign(30)) // control, and the reason to use one key per fleet
		m.request.Fleet = fleet
		check(t, m.home.ForgetIdentity())
		m.refuses("older, after switching back", old, trust.ErrOlder)
		m.ran("old current foreign")
	})
}

// A hacked leader skips its own validation of the helper's answer.
func TestUpgradeIsAVersionOrEmpty(t *testing.T) {
	m := newMachine(t, socketPath(t))
	file := m.bundle(1, "apply", `printf %s "$PACE_UPGRADE"`)
	for sent, want := range map[string]string{
		"1.4.0-rc1":             "1.4.0-rc1",
		"1.4.0-":                "", // apt-get install would remove the package
		"1@evil.example":        "",
		"1\u02ba\u01c0calc":     "", // Windows can convert these letters to " and |
		strings.Repeat("1", 65): "",
	} {
		m.request.Upgrade = sent
		if got := m.applies(file).Output; got != want {
			t.Errorf("%q became %q, want %q", sent, got, want)
		}
	}
}
