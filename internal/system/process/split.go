package process

import (
	"errors"
	"slices"
	"strings"

	"pace-node/internal/util/display"
)

// Split splits a command line into words, with the quoting rules of a POSIX shell. It expands nothing.
// If windows is set, a backslash escapes only a double quote, and a single quote is an ordinary character.
// So a path such as C:\Tools\helper.exe stays as it is.
func Split(s string, windows bool) ([]string, error) {
	quotes := `"'`
	if windows {
		quotes = `"`
	}

	var words []string
	var word []byte // nil between words
	var quote byte  // the open quotation mark, or 0
	for i := 0; i < len(s); i++ {
		char := s[i]
		quoted := quote != 0
		switch {
		case char == '\\' && i+1 < len(s) && escapes(s[i+1], quote, windows):
			i++
			word = append(word, s[i])
		case char == '\\' && !quoted && !windows: // Here a backslash escapes any character, so none follows it.
			return nil, errors.New("it ends with a backslash")
		case quoted && char == quote:
			quote = 0
		case !quoted && oneOf(char, quotes):
			quote = char
			word = append([]byte{}, word...) // Make word non-nil, because even "" is a word.
		case quoted || !oneOf(char, " \t\r\n"):
			word = append(word, char)
		case word != nil: // White space outside of quotes ends the word.
			words = append(words, string(word))
			word = nil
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

// Join returns a command line that Split turns into words again.
func Join(words []string, windows bool) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		switch alone, _ := Split(word, windows); {
		case slices.Equal(alone, []string{word}):
			quoted[i] = word
		case windows:
			// Final backslashes go after the closing quote, which they would otherwise escape.
			start := strings.TrimRight(word, `\`)
			quoted[i] = `"` + strings.ReplaceAll(start, `"`, `\"`) + `"` + word[len(start):]
		default:
			quoted[i] = display.SingleQuote(word)
		}
	}
	return strings.Join(quoted, " ")
}

// escapes reports whether a backslash before next is an escape character. quote is the open quotation mark, or 0.
// In a POSIX shell, a backslash escapes any character outside of quotes, four within "…", and none within '…'.
func escapes(next, quote byte, windows bool) bool {
	if windows {
		return next == '"'
	}
	return quote == 0 || (quote == '"' && oneOf(next, "\\\"$`"))
}

func oneOf(char byte, set string) bool { return strings.IndexByte(set, char) >= 0 }
