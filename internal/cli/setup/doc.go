// Package setup installs pace-node on hosts and makes them a fleet. It does over ssh what an administrator would type.
// Package hostplan decides what to do with each host, and package rootshell runs the commands.
package setup
