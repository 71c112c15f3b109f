package cli

import (
	"errors"
	"time"

	"github.com/spf13/pflag"

	"pace-node/internal/util/display"
	"pace-node/internal/util/durations"
)

// addDurationFlag declares a flag that takes a duration. pflag's own type does not know days.
// The flag refuses only a negative value. If the caller enforces another limit, the help text in usage must name it.
func addDurationFlag(flags *pflag.FlagSet, field *time.Duration, name string, initial time.Duration, usage string) {
	*field = initial
	flags.Var((*durationValue)(field), name, usage)
	if initial != 0 {
		flags.Lookup(name).DefValue = display.Span(initial)
	}
}

// durationValue implements pflag.Value.
type durationValue time.Duration

func (d *durationValue) Type() string { return "duration" }

func (d *durationValue) Set(text string) error {
	parsed, err := durations.Parse(text)
	if parsed < 0 {
		return errors.New("it cannot be negative")
	}
	*d = durationValue(parsed)
	return err
}

func (d *durationValue) String() string {
	if *d == 0 {
		return "0" // pflag leaves this default out of the help.
	}
	return time.Duration(*d).String()
}
