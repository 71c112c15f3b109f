# Places a config file, and restarts its service if the file has changed.
# journald ignores invalid settings, so this does not catch typos.
files:
  - from: journald.conf
    to: /etc/systemd/journald.conf.d/50-fleet.conf
    then: systemctl restart systemd-journald
