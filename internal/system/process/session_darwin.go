package process

import "golang.org/x/sys/unix"

// sessionEnvironment returns the arguments and variables of this session's first process, with a NUL after each.
// It returns nothing if that process has ended, or belongs to another account.
func sessionEnvironment() []byte {
	session, _ := unix.Getsid(0)
	variables, _ := unix.SysctlRaw("kern.procargs2", session)
	return variables
}
