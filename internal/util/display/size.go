package display

import "fmt"

// Size returns a number of bytes as "48.2 MB" or "5.0 GB". It is never "0.0 MB", which would look like nothing.
func Size(bytes int64) string {
	if bytes >= 1e9 {
		return fmt.Sprintf("%.1f GB", float64(bytes)/1e9)
	}
	return fmt.Sprintf("%.1f MB", max(float64(bytes)/1e6, 0.1))
}
