// Package probe collects facts for pacectl doctor: who holds a port, which firewall is active, and what another
// machine answers. It changes nothing.
package probe
