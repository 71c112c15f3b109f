package linux

import (
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestNotify(t *testing.T) {
	path := filepath.Join(t.TempDir(), "n")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	h := New()
	for _, c := range []struct {
		send func() error
		want string
	}{
		{h.Ready, "READY=1"}, {h.Stopping, "STOPPING=1"}, {h.WatchdogPing, "WATCHDOG=1"},
		{func() error { return h.Status("learner of 0123\nof 3") }, "STATUS=learner of 0123 of 3"},
	} {
		if err := c.send(); err != nil {
			t.Fatal(err)
		}
		conn.SetReadDeadline(time.Now().Add(5 * time.Second))
		b := make([]byte, 4096)
		n, err := conn.Read(b)
		if err != nil || string(b[:n]) != c.want {
			t.Errorf("got %q, %v, want %q", b[:n], err, c.want)
		}
	}
	conn.Close()
	if err := h.Ready(); err == nil {
		t.Error("no error for a closed socket")
	}
	os.Unsetenv("NOTIFY_SOCKET")
	if err := h.Ready(); err != nil {
		t.Errorf("without a manager: %v", err)
	}
}
