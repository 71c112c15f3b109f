package workstation

import (
	"fmt"
	"sync"
	"testing"
)

// Each goroutine stands for one pacectl process, because Update shares nothing in memory.
func TestConcurrentUpdatesAreAllSaved(t *testing.T) {
	home := t.TempDir()
	for _, variable := range []string{"HOME", "XDG_CONFIG_HOME", "AppData"} {
		t.Setenv(variable, home)
	}

	const commands = 8
	var running sync.WaitGroup
	for i := range commands {
		running.Go(func() {
			err := Update(func(state *State) error {
				state.Hosts[fmt.Sprint("host-", i)] = "fleet"
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	running.Wait()

	state, err := Load()
	if err != nil {
		t.Fatal(err)
	}
	if len(state.Hosts) != commands {
		t.Errorf("only these hosts were saved: %v", state.Hosts)
	}
}
