#!/bin/sh
# Fails with one line of advice if no program can run in TMPDIR. The demo and the tests write their scripts there.
# Hardened systems mount /tmp with noexec.
dir=${TMPDIR:-/tmp}
if probe=$(mktemp "$dir/pace-XXXXXX" 2>/dev/null); then
	trap 'rm -f "$probe"' EXIT
	echo '#!/bin/sh' >"$probe" && chmod +x "$probe" && "$probe" 2>/dev/null && exit 0
fi

echo "Cannot run programs in $dir, because it is mounted with noexec or is not writable." \
	"Use another folder, outside any git checkout: mkdir -p ~/tmp && export TMPDIR=~/tmp" >&2
exit 1
