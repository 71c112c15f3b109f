package wire

import "fmt"

// maxJSONDepth is far deeper than any state or status document.
const maxJSONDepth = 32

// CheckLists limits the length of every array and object in a JSON document, without decoding it.
// Call it before decoding: three bytes of JSON can become a struct of several hundred bytes.
//
// limits gives the most elements by field name, and other applies to the rest. The error wraps ErrTooLarge.
// Invalid JSON may pass, because the decoder rejects it before it allocates.
func CheckLists(doc []byte, limits map[string]int, other int) error {
	var room [maxJSONDepth + 1]int // of each open array or object
	var name []byte                // the last string
	for i, depth := 0, 0; i < len(doc); i++ {
		switch doc[i] {
		case '"':
			start := i + 1
			for i++; i < len(doc) && doc[i] != '"'; i++ {
				if doc[i] == '\\' {
					i++
				}
			}
			name = doc[start:min(i, len(doc))]
		case '[', '{':
			if depth++; depth > maxJSONDepth {
				return fmt.Errorf("JSON is nested too deeply: %w", ErrTooLarge)
			}
			limit, ok := limits[string(name)]
			if !ok {
				limit = other
			}
			room[depth], name = limit, nil
		case ']', '}':
			depth = max(depth-1, 0)
		case ',':
			name = nil
			if room[depth]--; room[depth] <= 0 {
				return fmt.Errorf("a list at byte %d has too many elements: %w", i, ErrTooLarge)
			}
		}
	}
	return nil
}
