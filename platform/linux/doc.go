// Package linux implements host.Host with systemd, or with an init script if systemd is missing.
package linux
