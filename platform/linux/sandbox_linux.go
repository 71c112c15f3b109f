package linux

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"pace-node/internal/machine/host"
)

// RunLikeService runs this program with the account, groups, files, arguments and settings of the running service.
// A hacked service controls the last two, so flag must name a job that changes nothing and starts no program.
func (system) RunLikeService(ctx context.Context, service host.State, flag string, variables []string) ([]byte, error) {
	status, statusErr := os.ReadFile(service.ProcessDir + "/status")
	arguments, argumentsErr := os.ReadFile(service.ProcessDir + "/cmdline")
	environment, environmentErr := os.ReadFile(service.ProcessDir + "/environ")
	if err := errors.Join(statusErr, argumentsErr, environmentErr); err != nil {
		return nil, err
	}
	uids, gids := statusNumbers(status, "Uid:"), statusNumbers(status, "Gid:")
	if len(uids) == 0 || len(gids) == 0 {
		return nil, errors.New("cannot find the service's account in " + service.ProcessDir)
	}

	// This link leads to the program even if the sandbox hides its folder.
	cmd := exec.CommandContext(ctx, "/proc/self/exe")
	cmd.Args = slices.Concat([]string{serviceName, flag}, splitAtNull(arguments)[1:])
	cmd.Env = []string{} // With nil, it would get all of root's variables.
	// Of two values for one variable, the last one counts.
	for _, variable := range slices.Concat(variables, splitAtNull(environment)) {
		if strings.HasPrefix(variable, "PACE_") || strings.HasPrefix(variable, "PATH=") {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Chroot:     service.ProcessDir + "/root",
		Credential: &syscall.Credential{Uid: uids[0], Gid: gids[0], Groups: statusNumbers(status, "Groups:")},
		// An install grants this right if a port needs it. It also keeps the service from debugging this process.
		AmbientCaps: []uintptr{unix.CAP_NET_BIND_SERVICE},
	}
	return cmd.Output()
}

func splitAtNull(list []byte) []string {
	return strings.Split(strings.TrimSuffix(string(list), "\x00"), "\x00")
}

// statusNumbers returns the numbers in one line of /proc/PID/status.
func statusNumbers(status []byte, label string) (numbers []uint32) {
	_, line, _ := strings.Cut(string(status), "\n"+label)
	line, _, _ = strings.Cut(line, "\n")
	for word := range strings.FieldsSeq(line) {
		if number, err := strconv.ParseUint(word, 10, 32); err == nil {
			numbers = append(numbers, uint32(number))
		}
	}
	return numbers
}
