package cli

// This file has the flag --since, for history and log.

import (
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/util/durations"
)

// addSinceFlag declares --since. Once the flags are parsed, start returns the earliest time to show.
// Without --since, that is the Unix epoch.
func addSinceFlag(cmd *cobra.Command) (start func() time.Time) {
	value := sinceValue{at: time.Unix(0, 0)}
	cmd.Flags().Var(&value, "since",
		"show only what happened since `WHEN`: a duration such as 2h or 7d, a date or a weekday")
	return func() time.Time { return value.at }
}

// sinceValue implements pflag.Value.
type sinceValue struct {
	typed string
	at    time.Time
}

func (s *sinceValue) Type() string   { return "time" }
func (s *sinceValue) String() string { return s.typed }

func (s *sinceValue) Set(text string) error {
	at, err := parseSince(text, time.Now())
	*s = sinceValue{typed: text, at: at}
	return err
}

// parseSince reads a duration before now, a date, or the latest weekday of that name. Days begin at local midnight.
func parseSince(text string, now time.Time) (time.Time, error) {
	for back := range 7 {
		day := time.Date(now.Year(), now.Month(), now.Day()-back, 0, 0, 0, 0, now.Location())
		if strings.EqualFold(text, day.Format("Monday")) || strings.EqualFold(text, day.Format("Mon")) {
			return day, nil
		}
	}
	if day, err := time.ParseInLocation(time.DateOnly, text, now.Location()); err == nil {
		return day, nil
	}
	if span, err := durations.Parse(text); err == nil && span >= 0 {
		return now.Add(-span), nil
	}
	return now, errors.New("expected a duration such as 2h or 7d, a date such as 2026-03-31, or a weekday")
}
