#!/bin/sh
# Builds the deb of the last release as version 0.0.0, for the nightly tests of upgrades. Needs the whole git history.
set -eu

release=1a19f71e9
cd "$(dirname "$0")/../.."
out=$PWD/build/testhosts/0.0.0
[ "$(cat "$out/commit" 2>/dev/null)" != $release ] || exit 0

source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
git archive -o "$source/all.tar" $release
tar -C "$source" -xf "$source/all.tar"
SOURCE_DATE_EPOCH=$(git show -s --format=%ct $release) CGO_ENABLED=0 go -C "$source/installer" run -trimpath \
	./cmd/mkpackages -root .. -arch amd64 -format deb -plain-deb -version 0.0.0 -out "$out"
echo $release >"$out/commit"
