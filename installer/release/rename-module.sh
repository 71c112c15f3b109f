#!/usr/bin/env bash
# Usage: rename-module.sh HOST/OWNER/NAME
# Changes the Go module's path and the packages' home page. It needs GNU sed. `make rename-module` runs this.
set -euo pipefail

fail() {
	echo "rename-module: $*" >&2
	exit 1
}

new=${1:-}
[[ $new =~ ^[a-z0-9.-]+\.[a-z]+(/[A-Za-z0-9._-]+)+$ && $new != *.git ]] ||
	fail "invalid path \"$new\". Leave out https:// and .git: make rename-module MODULE=HOST/OWNER/NAME"
git diff --quiet || fail "some files have changes, which would mix with the rename. Commit them first."

old=$(go list -m)
old=${old//./\\.}

# The old path may also be the name of the program, its account and its folders. Those must stay.
# So it counts as the module's path only if it starts a word, and a folder of this repository follows.
folders=$(git ls-files '*.go' '*/go.mod' | cut -d/ -f1 | sort -u | paste -sd'|')
path="(^|[^/[:alnum:]._-])$old(/($folders)\b)"
git grep -IlzE "$path" | xargs -0 sed -Ei "s#$path#\1$new\2#g"

# These name the module without a folder.
go mod edit -module "$new"
git grep -lzE "pacenode \"$old\"" '*.go' | xargs -0r sed -Ei "s#pacenode \"$old\"#pacenode \"$new\"#"
sed -Ei "s#([\"(])$old(/\"|\|)#\1$new\2#g" test/archtest/*.go
sed -Ei "s#^(\s*homepage += )\".*\"#\1\"https://$new\"#" installer/internal/linuxpkg/build.go

# Lint limits the length of a line. Break a long comment, pattern or call at the path.
git diff --name-only -z '*.go' | xargs -0r sed -Ei -e '/^.{105}/!b' \
	-e "s#^(\s*//)(.*) ([^ ]*$new)#\1\2\n\1 \3#" -e t \
	-e "s#$new\|#&\` +\n\`#" -e t \
	-e "s#(, |\()([\"\`][^\"\`]*$new)#\1\n\2#"
git diff --name-only -z '*.go' | xargs -0r gofmt -w

echo "The module is now $new. Run make test-all lint, and commit the changes."
