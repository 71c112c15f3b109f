package pack

// FolderOnWindows is Folder on a system without Unix file modes.
func FolderOnWindows(folder string) (*Packed, error) { return (&packer{folder: folder}).pack() }
