#!/bin/sh
# Usage: prepare.sh PREFIX
# Builds the Wine prefix, and the Windows programs and packages. ../prepare.sh runs this in the repository's root.
set -eu

WINEPREFIX=${1:?the folder of the Wine prefix}
. test/packages/wine/prefix.sh

build() { GOOS=windows GOARCH=amd64 CGO_ENABLED=0 go build -trimpath "$@"; }
build -o "$work/wine/netsh.exe" ./$source/netsh
GOOS=windows GOARCH=amd64 CGO_ENABLED=0 go test -c -trimpath -vet=off -overlay "$work/wine/overlay.json" \
	-o "$work/wine/" ./internal/system/process ./internal/machine/statedir ./internal/executor ./internal/cli/local ./platform/windows
for version in 0.0.1 0.0.2; do
	build -overlay "$work/wine/overlay.json" -ldflags "-s -w -X pace-node/internal/util/version.Version=$version" \
		-o "$work/wine/$version.exe" ./cmd/pace-node
	build/tools/mkmsi -root . -arch amd64 -version $version -program "$work/wine/$version.exe" -out "$work/$version"

	# Run awaitstop.c just after StopServices. The type 3106 is a deferred command line, which runs as SYSTEM.
	# A removal copies no file, so it need not wait.
	msibuild "$work/$version/pace-node-$version-amd64.msi" \
		-q "INSERT INTO CustomAction (Action, Type, Source, Target)
			VALUES ('AwaitStop', 3106, 'TARGETDIR', 'awaitstop.exe \"[PaceFolder]pace-node.exe\"')" \
		-q "INSERT INTO InstallExecuteSequence (Action, Condition, Sequence)
			VALUES ('AwaitStop', 'NOT REMOVE', 1910)"
done
