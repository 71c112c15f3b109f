package process

import (
	"errors"
	"strings"
)

// Split splits a command line into words, with the quoting rules of a POSIX shell. It expands nothing.
// On Windows, a backslash escapes only a double quote, and a single quote is an ordinary character.
func Split(s string, windows bool) ([]string, error) {
	var words []string
	var word []byte // nil between words
	var quote byte  // the open quotation mark
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '\\' && i+1 < len(s) && escapes(s[i+1], quote, windows):
			i++
			word = append(word, s[i])
		case c == '\\' && quote == 0 && !windows:
			return nil, errors.New("it ends with a backslash")
		case quote != 0 && c == quote:
			quote = 0
		case quote == 0 && (c == '"' || c == '\'' && !windows):
			quote, word = c, append([]byte{}, word...)
		case quote != 0 || strings.IndexByte(" \t\r\n", c) < 0:
			word = append(word, c)
		case word != nil:
			words, word = append(words, string(word)), nil
		}
	}
	if word != nil {
		words = append(words, string(word))
	}
	switch {
	case strings.ContainsRune(s, 0):
		return nil, errors.New("it contains a zero byte")
	case quote != 0:
		return nil, errors.New("a quotation mark is not closed")
	case len(words) == 0 || words[0] == "":
		return nil, errors.New("it names no program")
	}
	return words, nil
}

// escapes reports whether a backslash before next is an escape character.
func escapes(next, quote byte, windows bool) bool {
	if windows {
		return next == '"'
	}
	return quote == 0 || quote == '"' && strings.IndexByte("\\\"$`", next) >= 0
}
