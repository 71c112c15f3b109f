#!/bin/sh
# Usage: prepare.sh PREFIX
# Builds the Wine prefix, and the Windows programs and packages. ../prepare.sh runs this in the repository's root.
set -eu

work=$PWD/build/testhosts
source=test/packages/wine
mkdir -p "$work/wine"

export WINEPREFIX="${1:?the folder of the Wine prefix}" WINEARCH=win64 WINEDEBUG=-all
export WINELOADER=/usr/lib/wine/wine64 WINESERVER=/usr/lib/wine/wineserver64
export WINEDLLOVERRIDES='winemenubuilder.exe=d;mscoree=d;mshtml=d'
stamp=$($WINELOADER --version; cksum "$0" $source/bcryptprimitives.c)
if [ "$(cat "$WINEPREFIX.of" 2>/dev/null)" != "$stamp" ]; then
	rm -rf "$WINEPREFIX" "$WINEPREFIX.of"
	HOME=$work/wine unshare --net --pid --mount-proc --fork --kill-child \
		setarch --addr-no-randomize sh -ec "umask 077; $WINELOADER wineboot -i; $WINELOADER winecfg /v win10; $WINESERVER -w"
	x86_64-w64-mingw32-gcc -O2 -s -shared -o "$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll" \
		$source/bcryptprimitives.c -ladvapi32
	echo "$stamp" >"$WINEPREFIX.of"
fi

# patch_go FILE PATTERN COMMAND edits the one matching line of a file of Go, and prints its entry for an overlay.
patch_go() {
	original=$(go env GOROOT)/src/$1
	patched=$work/wine/$(basename "$1").txt
	if [ "$(grep -c "$2" "$original")" != 1 ]; then
		echo "test-packages: $original has changed; update the patch in $0" >&2
		exit 1
	fi
	sed "/$2/$3" "$original" >"$patched"
	printf '"%s": "%s"' "$original" "$patched"
}

# These are the only differences from the released program. Wine fails SIO_UDP_NETRESET with error 10045.
# It also lacks the newer way to delete files, so Go must use the one for older versions of Windows.
udp=$(patch_go net/fd_windows.go windows.SIO_UDP_NETRESET 'aif err == syscall.Errno(10045) { err = nil }')
delete=$(patch_go internal/syscall/windows/at_windows.go '^var TestDeleteatFallback' 's/bool/= true/')
echo "{\"Replace\": {$udp, $delete}}" >"$work/wine/overlay.json"

build() { GOOS=windows GOARCH=amd64 CGO_ENABLED=0 go build -trimpath "$@"; }
build -o "$work/wine/netsh.exe" ./$source/netsh
GOOS=windows GOARCH=amd64 CGO_ENABLED=0 go test -c -trimpath -vet=off -overlay "$work/wine/overlay.json" \
	-o "$work/wine/" ./internal/system/process ./internal/machine/statedir ./internal/executor ./internal/cli/local ./platform/windows
for version in 0.0.1 0.0.2; do
	build -overlay "$work/wine/overlay.json" -ldflags "-s -w -X pace-node/internal/util/version.Version=$version" \
		-o "$work/wine/$version.exe" ./cmd/pace-node
	build/tools/mkmsi -root . -arch amd64 -version $version -program "$work/wine/$version.exe" -out "$work/$version"
done
