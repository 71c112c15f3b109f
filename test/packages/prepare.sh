#!/bin/sh
# Builds the inputs of the package tests in build/testhosts: a Debian root file system, a Wine prefix,
# and the packages in three versions. Needs root, and the tools of .ci/tools.
# The first two stay in the user's cache folder, so that a new checkout need not build them again.
set -eu

# The Makefile's settings, so that the builds below reuse its compiled packages.
export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -trimpath"

include=systemd,systemd-sysv,dbus,iproute2,iputils-ping,nftables,procps,rpm,ufw,firewalld,libnss-myhostname
include=$include,openssh-server,openssh-client,git,python3,cloud-init,curl,rsync,tinyproxy-bin,sudo,nginx-light
suite=bookworm

root=$(cd "$(dirname "$0")/../.." && pwd)
work=$root/build/testhosts
cache=${XDG_CACHE_HOME:-$HOME/.cache}/pace-node-tests
mkdir -p "$work" "$cache"

if [ "$(id -u)" != 0 ]; then
	echo "test-packages: booting systems needs root: run it with sudo" >&2
	exit 2
fi

# Use this machine's Debian sources.
sources=
for file in /etc/apt/sources.list /etc/apt/sources.list.d/debian.sources; do
	if [ -z "$sources" ] && grep -qs debian "$file"; then
		sources=$file
	fi
done
# Install Debian in the background while the packages build.
bootstrap=
windows=
trap 'kill $bootstrap $windows 2>/dev/null || :' EXIT
if [ "$(cat "$cache/rootfs.of" 2>/dev/null)" != "$suite $include" ] || [ ! -d "$cache/rootfs" ]; then
	rm -rf "$cache/rootfs" "$cache/rootfs.tmp" "$cache/rootfs.of"
	mmdebstrap --variant=minbase --include="$include" --aptopt='Apt::Install-Recommends false' \
		"$suite" "$cache/rootfs.tmp" ${sources:+"$sources"} &
	bootstrap=$!
fi

cd "$root/installer"
go build -o ../build/tools/ ./cmd/mkpackages ./cmd/mkmsi
cd ..

# Compression uses one processor, so the Windows packages build meanwhile.
test/packages/wine/prepare.sh "$cache/wineprefix" &
windows=$!

make_packages() { build/tools/mkpackages -root . -arch amd64 "$@"; }
make_packages -version 0.0.1 -out "$work/0.0.1"
# Compression dominates both a build and an install, so only the first version is compressed like a release.
make_packages -version 0.0.2 -out "$work/0.0.2" -plain-deb
make_packages -version 0.0.3 -out "$work/0.0.3" -plain-deb -format deb -tags formatnext

rm -rf "$work/unpacked"
dpkg-deb -R "$work"/0.0.2/*.deb "$work/unpacked"

make -s linux-arm64 # for an ARM host of pacectl add
ln -sfn ../linux-arm64 "$work/linux-arm64"

go test -c -vet=off -tags packages -o "$work/acceptance" ./test/acceptance

wait $windows
windows=
if [ -n "$bootstrap" ]; then
	wait $bootstrap
	bootstrap=
	mv "$cache/rootfs.tmp" "$cache/rootfs"
	echo "$suite $include" >"$cache/rootfs.of"
fi

rm -rf "$work/rootfs" "$work/wineprefix"
ln -s "$cache/rootfs" "$cache/wineprefix" "$work/"
