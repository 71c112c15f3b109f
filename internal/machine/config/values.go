package config

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"pace-node/internal/format/wire"
	"pace-node/internal/util/durations"
	"pace-node/internal/util/slicesx"
)

// value binds an option to a field of Config.
// The functions below may store an invalid value before they return its error. So never use the field after an error.
type value struct {
	set     func(string) error // validates a text, and stores it in the field
	initial string             // the default, for the help
	list    bool               // the field is a list, so each call of set appends one item
}

// Set validates one value, or one item of a list, and stores it.
func (o *option) Set(s string) error {
	howToRemove := "to remove the stored setting, use --install-service --" + o.name + "=none"
	isEmpty := s == "" || o.meansEmpty(s)

	switch {
	case isEmpty && o.has(emptyIsOff): // Only some options can be turned off with an empty value.
		return o.set("")
	case isEmpty && o.isStored():
		return errors.New("expected a value; " + howToRemove)
	case isEmpty:
		return errors.New("the value is empty")
	case len(s) > 4096:
		return errors.New("the value is longer than 4096 bytes")
	case !wire.ValidText(s):
		return errors.New("expected UTF-8 text without control characters")
	}
	return o.set(s)
}

// expect returns an error that describes the valid form, unless ok.
func expect(ok bool, form string) error {
	if ok {
		return nil
	}
	return errors.New("expected " + form)
}

// typed returns a value that stores the result of parse in field. The field's current content is the default.
func typed[T any](field *T, parse func(string) (T, error)) value {
	return value{initial: fmt.Sprint(*field), set: func(s string) (err error) {
		*field, err = parse(s)
		return err
	}}
}

// text returns a value that stores a string unchanged. check may be nil, and is never called with "".
func text(field *string, check func(string) error) value {
	return typed(field, func(s string) (string, error) {
		if s == "" || check == nil {
			return s, nil
		}
		return s, check(s)
	})
}

func choice[T ~string](field *T, choices ...T) value {
	names := slicesx.Map(choices, func(c T) string { return string(c) })
	return typed(field, func(s string) (T, error) {
		return T(s), expect(s == "" || slices.Contains(names, s), "one of "+strings.Join(names, ", "))
	})
}

func boolean(field *bool) value { return typed(field, parseBool) }

func parseBool(s string) (bool, error) {
	switch strings.ToLower(s) {
	case "true", "yes", "on", "1":
		return true, nil
	case "false", "no", "off", "0":
		return false, nil
	}
	return false, errors.New("expected true or false")
}

func number[T int | uint16](field *T, low, high int) value {
	return typed(field, func(s string) (T, error) {
		n, err := strconv.Atoi(s)
		valid := err == nil && low <= n && n <= high
		return T(n), expect(valid, fmt.Sprintf("a number from %d to %d", low, high))
	})
}

func duration(field *time.Duration, low, high time.Duration) value {
	return typed(field, func(s string) (time.Duration, error) {
		d, err := durations.Parse(s)
		valid := err == nil && low <= d && d <= high
		return d, expect(valid, fmt.Sprintf("a duration from %v to %v", low, high))
	})
}

func list(field *[]string, parse func(string) (string, error)) value {
	return value{list: true, set: func(s string) error {
		item, err := parse(s)
		*field = append(*field, item)
		return err
	}}
}
