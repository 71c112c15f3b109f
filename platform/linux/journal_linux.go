package linux

import (
	"io"
	"os"
	"strings"

	"github.com/coreos/go-systemd/v22/journal"

	"pace-node/internal/host"
)

var priorities = map[host.Severity]journal.Priority{
	host.SeverityDebug:   journal.PriDebug,
	host.SeverityInfo:    journal.PriInfo,
	host.SeverityWarning: journal.PriWarning,
	host.SeverityError:   journal.PriErr,
}

// sendToJournal stores a line with its fields as journal fields: node-id becomes PACE_NODE_ID.
// If the journal's socket is unavailable, the line goes to stderr with all its fields.
func sendToJournal(l host.Line) error {
	fields := map[string]string{"SYSLOG_IDENTIFIER": "pace-node"}
	for _, f := range l.Fields {
		fields["PACE_"+strings.Map(fieldNameRune, strings.ToUpper(f.Key))] = f.Value
	}
	if journal.Send(l.Short(), priorities[l.Severity], fields) == nil {
		return nil
	}
	return streamToJournal(l.Severity, l.Full())
}

func fieldNameRune(r rune) rune {
	if r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
		return r
	}
	return '_'
}

func streamToJournal(s host.Severity, line string) error {
	_, err := io.WriteString(os.Stderr, journalLine(s, line))
	return err
}
