package agent

// fullFrom has nothing to limit a file's length with here.
func fullFrom(string) func(string) { return func(string) {} }
