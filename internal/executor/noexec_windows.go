package executor

func mountedNoexec(string) (bool, error) { return false, nil }
