package largefiles

// IsOpenForWriting cannot tell on macOS. A write shows in the file's stamp once it has happened.
func IsOpenForWriting(string) bool { return false }
