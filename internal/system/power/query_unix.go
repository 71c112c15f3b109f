//go:build unix

package power

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

// query returns what a program prints. If the program fails, it returns that and an error.
func query(program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()

	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = time.Second // A child of the program may keep the pipes open.
	output, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s failed: %w", program, err)
	}
	return strings.TrimSpace(string(output)), err
}
