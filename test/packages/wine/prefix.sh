# shellcheck shell=sh
# Builds the Wine prefix $WINEPREFIX, and the overlay that lets Go's programs run under Wine.
# prepare.sh and unit.sh include this file, in the repository's root.

work=$PWD/build/testhosts
source=test/packages/wine
mkdir -p "$work/wine" "$(dirname "$WINEPREFIX")"

export WINEPREFIX WINEARCH=win64 WINEDEBUG=-all
export WINELOADER=/usr/lib/wine/wine64 WINESERVER=/usr/lib/wine/wineserver64
export WINEDLLOVERRIDES='winemenubuilder.exe=d;mscoree=d;mshtml=d'
stamp=$($WINELOADER --version; cksum $source/prefix.sh $source/bcryptprimitives.c $source/awaitstop.c)
if [ "$(cat "$WINEPREFIX.of" 2>/dev/null)" != "$stamp" ]; then
	rm -rf "$WINEPREFIX" "$WINEPREFIX.of"
	HOME=$work/wine unshare --net --pid --mount-proc --fork --kill-child \
		setarch --addr-no-randomize sh -ec "umask 077; $WINELOADER wineboot -i; $WINELOADER winecfg /v win10; $WINESERVER -w"
	x86_64-w64-mingw32-gcc -O2 -s -shared -o "$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll" \
		$source/bcryptprimitives.c -ladvapi32
	x86_64-w64-mingw32-gcc -O2 -s -o "$WINEPREFIX/drive_c/windows/system32/awaitstop.exe" $source/awaitstop.c
	echo "$stamp" >"$WINEPREFIX.of"
fi

# patch_go FILE PATTERN COMMAND edits the one matching line of a file of Go, and prints its entry for an overlay.
patch_go() {
	original=$(go env GOROOT)/src/$1
	patched=$work/wine/$(basename "$1").txt
	if [ "$(grep -c "$2" "$original")" != 1 ]; then
		echo "test-packages: $original has changed; update the patch in $source/prefix.sh" >&2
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
