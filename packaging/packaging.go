// Package packaging embeds the packages' files that --install-service also writes.
package packaging

import (
	"embed"
	"strings"
)

var (
	//go:embed linux
	linux embed.FS

	// Daemon is the macOS package's launchd daemon. Its program is /opt/pace-node/bin/pace-node.
	//go:embed macos/io.pace.node.plist
	Daemon string
)

// Linux returns the text of a file in the folder linux.
func Linux(name string) string {
	text, err := linux.ReadFile("linux/" + name)
	if err != nil {
		panic(err) // The name is a constant, or comes from linux/service-files.
	}
	return string(text)
}

// File is a file of a bare install. In its text, the program is /usr/bin/pace-node.
type File struct{ Path, Text string }

// ServiceFiles returns the files that make the service work on Linux. The node's own unit is the last one.
func ServiceFiles() (files []File) {
	for line := range strings.Lines(Linux("service-files")) {
		if columns := strings.Fields(line); len(columns) > 0 && columns[0] != "#" {
			files = append(files, File{Path: columns[2], Text: Linux(columns[0])})
		}
	}
	return files
}
