// Package durations has the one syntax in which people write a duration.
package durations

import (
	"fmt"
	"strconv"
	"time"

	"pace-node/internal/util/lazy"
)

var (
	// minutes matches "min" only before a number or at the end. Otherwise Parse would turn 15mins into 15ms.
	minutes = lazy.Regexp(`([0-9.])min([0-9.]|$)`)
	days    = lazy.Regexp(`^([+-]?[0-9.]+)d(.*)$`)
)

// Parse reads every duration that a person writes: in a flag, an option, a unit file or a script's output.
// It is time.ParseDuration with two more units: "min", and a leading "d" of 24 hours.
func Parse(s string) (time.Duration, error) {
	// Rewrite both units for time.ParseDuration: 15min becomes 15m, and 2d6h becomes 48h6h.
	s = minutes().ReplaceAllString(s, "${1}m${2}")
	if match := days().FindStringSubmatch(s); match != nil {
		if count, err := strconv.ParseFloat(match[1], 64); err == nil {
			s = strconv.FormatFloat(count*24, 'f', -1, 64) + "h" + match[2]
		}
	}

	d, err := time.ParseDuration(s)
	if err != nil {
		return 0, fmt.Errorf("expected a duration such as 90s, 15m, 1h30m or 30d (%w)", err)
	}
	return d, nil
}
