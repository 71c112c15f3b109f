package main

import (
	"cmp"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/svc/eventlog"

	"pace-node/internal/machine/config"
	"pace-node/internal/machine/statedir"
	platform "pace-node/platform/windows"
)

const (
	source  = "PaceNode" // the name under which the entries appear in the Event Log
	eventID = 1
)

// commandLine returns the unparsed command line.
func commandLine() string { return windows.UTF16PtrToString(windows.GetCommandLine()) }

// report writes to the Application log. If that fails, the exit status still reports the error.
func report(text string) {
	log, err := eventlog.Open(source)
	if err != nil {
		return
	}
	defer log.Close()
	_ = log.Error(eventID, text)
}

// currentRecord says which fleet this machine is in. It is empty on a new machine, and also if this process lacks the
// rights to read it. The install itself checks the invite again.
func currentRecord() statedir.Record {
	system := platform.New()
	cfg, _, _ := config.Parse(nil, nil, system.StoredSettings, config.ReadFile)
	record, _, _ := statedir.Peek(cmp.Or(cfg.StateDir, system.StateDir()))
	return record
}
