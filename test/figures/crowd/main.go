// Command crowd runs many whole nodes in one process, until it is killed. Each has its own key, sessions and files.
// A thousand separate processes would mostly measure the Go runtime.
package main

import (
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"

	"pace-node/internal/executor"
	"pace-node/internal/fleet/consensus"
	"pace-node/internal/machine/config"
	"pace-node/internal/node"
	"pace-node/internal/transport"
)

const loopback = "127.0.0.1"

func main() {
	dir := flag.String("dir", "", "the folder for the state directories m0, m1 and so on")
	seed := flag.String("seed", "", "the leader's endpoint")
	count := flag.Int("count", 1, "the number of nodes")
	first := flag.Int("first", 0, "the number in the first node's name")
	trust := flag.String("trust", "", "a file of trusted keys, of which each node gets a copy")
	host := flag.String("host", loopback, "the address to listen at")
	flag.Parse()

	const starters = 8
	for starter := range starters {
		go func() {
			for i := starter; i < *count; i += starters {
				name := fmt.Sprint("m", *first+i)
				err := start(*dir, name, *seed, *host, *trust)
				for errors.Is(err, consensus.ErrSlowStart) { // Start it again, as a service manager would.
					log.Print(err)
					err = start(*dir, name, *seed, *host, *trust)
				}
				if err != nil {
					log.Fatal(err)
				}
			}
		}()
	}
	select {}
}

func start(dir, name, seed, host, trust string) error {
	flags := []string{"--state-dir=" + filepath.Join(dir, name), "--name=" + name, "--fleet-seed=" + seed,
		"--discovery=", "--admin-listen=", fmt.Sprint("--discovery-loopback=", host == loopback)}
	settings, _, err := config.Parse(flags, os.LookupEnv, nil, nil)
	if err != nil {
		return err
	}
	settings.Listen, settings.ListenRaft = host+":0", host+":0"

	filesRoot := filepath.Join(dir, name+"-root") // stands for this machine's "/" in a list of files
	if err := os.MkdirAll(filesRoot, 0o755); err != nil {
		return err
	}

	if trust != "" {
		if err := copyInto(filepath.Join(dir, name), trust); err != nil {
			return err
		}
	}

	_, err = node.Start(node.Config{
		Settings: settings,
		Network:  transport.SystemNetwork{Loopback: host == loopback},
		Entropy:  func(b []byte) { rand.Read(b) },
		Random:   mathrand.Float64,
		Bundles:  executor.Options{ForTests: executor.ForTests{FilesRoot: filesRoot}},
	})
	return err
}

func copyInto(dir, file string) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, filepath.Base(file)), data, 0o600)
}
