# launchctl helpers for postinstall and pace-node-uninstall. The caller defines say.
# shellcheck shell=sh

gone_seconds=40 # the plist's ExitTimeOut is 20

# launchd_runs fails while an image is being built.
launchd_runs() { launchctl print system >/dev/null 2>&1; }

loaded() { launchctl print "system/$1" >/dev/null 2>&1; }

# disabled succeeds after `launchctl disable`.
disabled() {
	launchctl print-disabled system 2>/dev/null | grep -F "\"$1\" => disabled" >/dev/null
}

# boot_out LABEL: stops the daemon and waits for it. Ignores the status of bootout, which fails if the daemon is slow.
boot_out() {
	loaded "$1" || return 0
	launchctl bootout "system/$1" || :
	waited=0
	while loaded "$1"; do
		if [ "$waited" -ge "$gone_seconds" ]; then
			say "$1 did not stop within $gone_seconds seconds"
			return 1
		fi
		sleep 1
		waited=$((waited + 1))
	done
}
