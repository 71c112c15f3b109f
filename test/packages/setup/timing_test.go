//go:build linux && packages && timing

package setup

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"pace-node/test/packages/kit"
)

// TestTiming prints how long init takes, and how long scp takes to copy the program to the same hosts, eight at a time.
// After test/packages/prepare.sh, run as root:
//
//	PACE_HOSTS=20 go test -v -tags packages,timing ./test/packages/setup -run TestTiming
func TestTiming(t *testing.T) {
	count, err := strconv.Atoi(os.Getenv("PACE_HOSTS"))
	if err != nil || count < 1 {
		t.Fatal("set PACE_HOSTS to the number of hosts")
	}
	hosts := kit.BootLAN(t, count+1)
	w := newWorkstation(t, hosts[0])

	var aliases []string
	for _, h := range hosts[1:] {
		alias := fmt.Sprint("host", h.Number)
		aliases = append(aliases, alias)
		w.allow(h, alias, "", knownHostKey)
	}
	list := strings.Join(aliases, " ")

	measure := func(command string) time.Duration {
		began := time.Now()
		w.does(command)
		return time.Since(began).Round(100 * time.Millisecond)
	}
	scp := measure("printf '%s\\n' " + list + " | xargs -P 8 -I HOST scp -q .local/bin/pacectl HOST:/tmp")
	for _, h := range hosts[1:] {
		h.Run("rm /tmp/pacectl")
	}
	t.Logf("%d hosts: init %v, scp %v", count, measure("pacectl init --yes "+list), scp)
}
