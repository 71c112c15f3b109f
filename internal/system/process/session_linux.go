package process

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// sessionEnvironment returns the variables of this session's first process, with a NUL after each.
// It returns nothing if that process has ended, or belongs to another account.
func sessionEnvironment() []byte {
	session, _ := unix.Getsid(0)
	variables, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", session))
	return variables
}
