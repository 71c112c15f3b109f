package process

// sessionEnvironment returns nothing, because a script on Windows needs no sudo.
func sessionEnvironment() []byte { return nil }
