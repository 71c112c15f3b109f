package pack

import "os"

// lastChange returns a file's modification time.
func lastChange(file *os.File) (int64, error) {
	info, err := file.Stat()
	if err != nil {
		return 0, err
	}
	return info.ModTime().UnixNano(), nil
}
