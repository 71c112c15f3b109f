package pack

import "context"

// FolderOnWindows is Folder on a system without Unix file modes.
func FolderOnWindows(folder string) (*Packed, error) {
	return pack(context.Background(), request{folder: folder, knowsModes: false}, Operator{})
}
