#!/bin/sh
# Usage: build-clock.sh OUTPUT
#
# Builds pace-node with a date that tests can set. Neither namespaces nor virtual time can do that.
# It patches time.Now to add the seconds in the file $PACE_E2E_CLOCK. Elapsed time is not affected.
set -eu
original=$(go env GOROOT)/src/time/time.go
dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT

sed -e 's|^\t"math/bits"$|&\n\t"sync/atomic"\n\t"syscall"|' \
	-e '/^func Now() Time {$/,/^}/s|runtimeNow()$|&\n\tsec += shownAhead.Load()|' "$original" >"$dir/time.go"
grep -q shownAhead "$dir/time.go" || { echo "$0: time.Now has changed; update this script" >&2; exit 1; }

# A goroutine reads the file, because Now also runs on stacks that cannot make system calls.
cat >>"$dir/time.go" <<'GO'

var shownAhead atomic.Int64

func init() {
	name, ok := syscall.Getenv("PACE_E2E_CLOCK")
	if !ok {
		return
	}
	look := func() {
		fd, err := open(name)
		if err != nil {
			panic("no clock: " + name)
		}
		buf := make([]byte, 32)
		n, err := read(fd, buf)
		closefd(fd)
		if err != nil || n == 0 {
			panic("no clock in " + name)
		}
		seconds, sign := int64(0), int64(1)
		for _, c := range buf[:n] {
			if c == '-' {
				sign = -1
			} else {
				seconds = 10*seconds + int64(c-'0')
			}
		}
		shownAhead.Store(sign * seconds)
	}
	look()
	go func() {
		for {
			Sleep(50*Millisecond)
			look()
		}
	}()
}
GO

printf '{"Replace": {"%s": "%s"}}' "$original" "$dir/time.go" >"$dir/overlay.json"
go build -overlay "$dir/overlay.json" -ldflags '-s -w' -o "$1" ./cmd/pace-node
