package bundle

func mountedNoexec(string) (bool, error) { return false, nil }
