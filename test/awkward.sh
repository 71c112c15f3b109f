#!/usr/bin/env bash
# Runs `make test-all demo-check` on a copy of this checkout, with settings that a newcomer may have, all at once:
# an ordinary user, a folder in PATH that cannot be read, a space in the checkout's path, no .git, umask 077, and a
# TMPDIR of 60 characters. Go's test cache is not used. Started by root, it runs as nobody, and needs Linux.
#
# To run something else there, name it: test/awkward.sh go test ./cmd/pace-node -run TestScripts/run
set -euo pipefail
cd "$(dirname "$0")/.."
[ $# -gt 0 ] || set -- make --keep-going test-all demo-check

umask 077
parent=${TMPDIR:-/tmp}
[ ${#parent} -le 40 ] || parent=/tmp
top=$(mktemp -d "${parent%/}/pace-XXXXXX")
trap 'chmod -R u+rwX "$top"; rm -rf "$top"' EXIT

checkout="$top/My Projects/pace-node"
temp=$(printf '%-60s' "$top/" | tr ' ' t)
mkdir -p "$checkout" "$temp" "$top/home"
mkdir -m 0 "$top/unreadable"
tar -c --exclude=./.git --exclude=./build --exclude=./dist --exclude=node_modules . |
  tar -x --no-same-permissions -C "$checkout"

export CGO_ENABLED=0 GOFLAGS='-trimpath -count=1'
as_user=(env)
if [ "$(id -u)" = 0 ]; then
  # nobody cannot read root's caches. With copies, it downloads and compiles only what root has not.
  for cache in GOCACHE GOMODCACHE; do
    original=$(go env $cache)
    [ ! -d "$original" ] || cp -R "$original" "$top/home/$cache"
    export $cache="$top/home/$cache"
  done
  export HOME=$top/home GOPATH=$top/home/go USER=nobody LOGNAME=nobody
  unset XDG_CACHE_HOME XDG_CONFIG_HOME XDG_RUNTIME_DIR
  chown -R nobody "$top"
  as_user=(setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups)
fi

# An ordinary user may skip the tests that need root or a tool. With CI set, test/run.sh would not allow that.
unset CI
cd "$checkout"
PATH=$top/unreadable:$PATH TMPDIR=$temp "${as_user[@]}" "$@"
