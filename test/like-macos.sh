#!/usr/bin/env bash
# Runs `make test-all` on Linux, with what most often breaks a test on a Mac: bash as sh, a long TMPDIR behind a link,
# and none of the programs that macOS lacks. The other programs are still GNU's, and Go still builds for Linux.
# It needs root, changes only a private mount namespace, and runs the tests as nobody, without Go's test cache.
#
# To run something else there, name it: test/like-macos.sh go test ./cmd/pace-node -run TestScripts/run
set -euo pipefail

missing='setsid timeout flock getent ip ss nft systemctl journalctl loginctl systemd-run systemd-inhibit
  systemd-detect-virt nproc sha1sum sha256sum sha512sum md5sum tac shuf truncate realpath stdbuf numfmt free pidof
  findmnt mountpoint lsblk fallocate unshare nsenter setpriv runuser prlimit useradd usermod groupadd getfacl setfacl
  dpkg apt-get rpm dnf wget'

# The script starts itself again in a new mount namespace. Only there may it go on.
if [ "${PACE_LIKE_MACOS_PARENT:-}" != $PPID ]; then
  [ $# -gt 0 ] || set -- make test-all
  top=$(mktemp -d /tmp/pace-XXXXXX)
  trap 'rm -rf "$top"' EXIT
  PACE_LIKE_MACOS_PARENT=$$ unshare --mount --propagation private "$0" "$top" "$@"
  exit
fi
unset PACE_LIKE_MACOS_PARENT
top=$1
shift
cd "$(dirname "$0")/.."
chmod 755 "$top"

# overlay FROM TO shows a folder at TO, and keeps all changes to it in memory.
mkdir "$top/layers"
mount -t tmpfs tmpfs "$top/layers"
overlay() {
  local layer
  layer=$(mktemp -d "$top/layers/XXXXXX")
  mkdir -p "$layer/upper" "$layer/work" "$2"
  mount -t overlay overlay -o "lowerdir=$1,upperdir=$layer/upper,workdir=$layer/work,metacopy=on" "$2"
}

# nobody gets the checkout and root's caches, so it compiles only what root has not.
export CGO_ENABLED=0 GOFLAGS='-trimpath -count=1 -buildvcs=false'
overlay "$PWD" "$top/home/pace-node"
[ -d .git ] || rm -f "$top/home/pace-node/.git" # In a worktree, it leads to a repository that git would refuse.
for cache in GOCACHE GOMODCACHE; do
  mkdir -p "$(go env $cache)"
  overlay "$(go env $cache)" "$top/home/$cache"
  export $cache="$top/home/$cache"
done

# A Mac's TMPDIR has 49 characters, ends with a slash, and is in /var, which is a link to /private/var.
mkdir -p "$top/private/var"
ln -s private/var "$top/var"
temp=$(printf '%-46s' "$top/var/folders/" | tr ' ' x)/T/
mkdir -p "$temp"
chown -R nobody "$top/home" "$temp"

cp "$(command -v setpriv)" "$top/setpriv"
for folder in /usr/bin /usr/sbin; do
  overlay $folder $folder
  for program in $missing; do rm -f "$folder/$program"; done
done
ln -sf bash /usr/bin/sh

# An ordinary user may skip the tests that need root or a tool. With CI set, test/run.sh would not allow that.
unset CI XDG_CACHE_HOME XDG_CONFIG_HOME XDG_RUNTIME_DIR
export HOME=$top/home GOPATH=$top/home/go USER=nobody LOGNAME=nobody TMPDIR=$temp
cd "$top/home/pace-node"
exec "$top/setpriv" --reuid=nobody --regid="$(id -g nobody)" --clear-groups "$@"
