#!/usr/bin/env bash
# Builds the program and runs a simulation as in a container with default options: the checkout belongs to another user,
# and /dev/shm is mounted with noexec. It needs root.
set -euo pipefail
[ "${1:-}" = --inside ] || exec unshare --mount "$0" --inside
cd "$(dirname "$0")/.."
mount -t tmpfs -o noexec,size=64m shm /dev/shm

export TMPDIR=/tmp
checkout=$(mktemp -d)
trap 'rm -rf "$checkout"' EXIT
tar -c --exclude=./.git --exclude=./build --exclude=./dist --exclude=node_modules . | tar -x -C "$checkout"
cd "$checkout"
git init --quiet
chown -R nobody .

# This machine's own settings, such as git's safe.directory, must hide no fault.
export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1 GOFLAGS=-count=1
make build/pace-node
make test ALL_TESTS='./test/sim/rollouts -run TestOrderOfMachines_Quick'

# If TMPDIR cannot run programs, both commands must stop, and name that variable.
for target in demo-check test; do
  if output=$(TMPDIR=/dev/shm timeout 30 make $target 2>&1) || [[ $output != *TMPDIR=* ]]; then
    printf 'make %s gave no advice on TMPDIR:\n%s\n' $target "$output" >&2
    exit 1
  fi
done
