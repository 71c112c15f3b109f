#!/usr/bin/env bash
# Runs `go test ARGUMENTS` under gotestsum. It also fails if no test passed.
# In CI, it fails on a skip that allowed-skips.txt does not list with a reason.
set -euo pipefail
here=$(dirname "$0")
events=$(mktemp)
trap 'rm -f "$events"' EXIT

# -short asks the slow tests to skip, so their skips are neither listed nor checked. "make test-all" does both.
short=
[[ " $* " != *" -short "* ]] || short=yes

gotestsum=$(CGO_ENABLED=0 go -C "$here/../tools" tool -n gotestsum)
"$gotestsum" --format=pkgname --format-icons=text --format-hide-empty-pkg --jsonfile="$events" \
  ${short:+--hide-summary=skipped} -- "$@"

# tests prints "package.Test" for each test with the given result.
tests() {
  sed -nE 's/.*"Action":"'"$1"'","Package":"([^"]+)","Test":"([^"]+)".*/\1.\2/p' "$events" | sort -u
}

if [ -z "$(tests pass)" ]; then
  echo "No test ran." >&2
  exit 1
fi

if [ -n "$short" ]; then
  exit 0
fi

allowed=$(sed -nE 's/^([^# ]+) +# .+/\1/p' "$here/allowed-skips.txt" | sort -u)
unexpected=$(tests skip | comm -23 - <(echo "$allowed"))
if [ -n "${CI:-}" ] && [ -n "$unexpected" ]; then
  printf 'Skipped, but not in test/allowed-skips.txt:\n%s\n' "$unexpected" >&2
  exit 1
fi
