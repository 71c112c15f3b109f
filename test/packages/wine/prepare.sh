#!/bin/sh
# Builds the Wine prefix, and the Windows programs and packages. ../prepare.sh runs this in the repository's root.
set -eu

work=$PWD/build/testhosts
source=test/packages/wine
mkdir -p "$work/wine"

export WINEPREFIX="$work/wineprefix" WINEARCH=win64 WINEDEBUG=-all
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

# Wine fails SIO_UDP_NETRESET with error 10045. Ignoring that is the only difference from the released program.
original=$(go env GOROOT)/src/net/fd_windows.go
if [ "$(grep -c windows.SIO_UDP_NETRESET "$original")" != 1 ]; then
	echo "test-packages: $original has changed; update the patch in $0" >&2
	exit 1
fi
sed '/windows.SIO_UDP_NETRESET/a\\t\tif err == syscall.Errno(10045) {\n\t\t\terr = nil\n\t\t}' "$original" \
	>"$work/wine/fd_windows.go.txt"
printf '{"Replace": {"%s": "%s"}}\n' "$original" "$work/wine/fd_windows.go.txt" >"$work/wine/overlay.json"

build() { GOOS=windows GOARCH=amd64 CGO_ENABLED=0 go build -trimpath "$@"; }
build -o "$work/wine/netsh.exe" ./$source/netsh
GOOS=windows GOARCH=amd64 go test -c -trimpath -vet=off -o "$work/wine/" ./internal/statedir ./internal/cli/local
for version in 0.0.1 0.0.2; do
	build -overlay "$work/wine/overlay.json" -ldflags "-s -w -X pace-node/internal/version.Version=$version" \
		-o "$work/wine/$version.exe" ./cmd/pace-node
	build/tools/mkmsi -root . -arch amd64 -version $version -program "$work/wine/$version.exe" -out "$work/$version"
done
