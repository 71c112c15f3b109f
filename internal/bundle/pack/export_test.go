package pack

import "context"

// FolderOnWindows is Folder on a system without Unix file modes.
func FolderOnWindows(folder string) (*Packed, error) {
	p := newPacker(context.Background(), folder, Filter{})
	p.knowsModes = false
	return p.pack()
}
