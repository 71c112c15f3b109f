// Package linuxpkg builds the deb and the rpm of one architecture from packaging/linux.
//
// Two builds of the same tree must be identical.
package linuxpkg
