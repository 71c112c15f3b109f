package wire

import "fmt"

// maxJSONDepth is far deeper than any state or status document.
const maxJSONDepth = 32

// CheckLists limits the length of every array and object in a JSON document, without decoding it.
// Call it before decoding: three bytes of JSON can become a struct of several hundred bytes.
//
// limits has the largest number of elements for each field name. other is the limit for all other arrays and objects.
// The error wraps ErrTooLarge.
// CheckLists may accept invalid JSON. That is safe, because the decoder rejects such a document before it allocates.
func CheckLists(doc []byte, limits map[string]int, other int) error {
	var room [maxJSONDepth + 1]int // by depth: the limit of the open array or object, minus its commas so far
	var name []byte                // the last string, which before a bracket is that field's name
	depth := 0

	for i := 0; i < len(doc); i++ {
		switch doc[i] {
		case '"':
			start := i + 1
			i = endOfString(doc, start)
			name = doc[start:i]
		case '[', '{':
			depth++
			if depth > maxJSONDepth {
				return fmt.Errorf("JSON is nested too deeply: %w", ErrTooLarge)
			}
			limit, ok := limits[string(name)]
			if !ok {
				limit = other
			}
			room[depth] = limit
			name = nil
		case ']', '}':
			depth = max(depth-1, 0)
		case ',':
			name = nil // A string in the previous element must not pass for the name of the next list.
			// A list with n commas has n+1 elements. So with a limit of 3, the third comma is one too many.
			room[depth]--
			if room[depth] <= 0 {
				return fmt.Errorf("a list at byte %d has too many elements: %w", i, ErrTooLarge)
			}
		}
	}
	return nil
}

// endOfString returns the index of the first unescaped quote from start on, or len(doc).
func endOfString(doc []byte, start int) int {
	for i := start; i < len(doc); i++ {
		switch doc[i] {
		case '"':
			return i
		case '\\':
			i++ // Skip the escaped character.
		}
	}
	return len(doc)
}
