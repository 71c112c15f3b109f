package main

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/bundle"
	"pace-node/internal/rollout"
	"pace-node/internal/statedir"
	"pace-node/internal/wire"
)

// measureRollout pushes one bundle and prints the time, the leader's peak memory and the disk's limit.
// The leader is a process. The other machines are whole nodes in this process. All run a real script on one disk.
func (m *measurer) measureRollout(ctx context.Context) error {
	l, err := m.newLab()
	if err != nil {
		return err
	}
	defer l.close()
	leader, err := l.add("alder")
	if err != nil {
		return err
	}
	if err := leader.again(ctx, nil); err != nil {
		return err
	}
	others, err := l.crowd(ctx, leader, l.dir, m.rolloutMachines-1)
	if err != nil {
		return err
	}
	defer others.stop()
	dirs := []string{leader.dir}
	for _, machine := range others.all {
		dirs = append(dirs, machine.dir)
	}
	file, err := m.trustedBundle(ctx, others.all[0].n.View().Cluster(), dirs)
	if err := errors.Join(err, leader.queue(ctx, "resume")); err != nil {
		return err
	}
	before, err := leader.rss()
	if err != nil {
		return err
	}
	load, began := loadAverage(), time.Now()
	if err := leader.push(ctx, file); err != nil {
		return err
	}
	took := time.Since(began)
	peak, err := leader.memory("VmHWM:")
	if err != nil {
		return err
	}
	began = time.Now()
	if err := each(len(dirs), func(i int) error {
		return statedir.WriteFileAtomic(filepath.Join(dirs[i], "limit"), file, 0o600, nil)
	}); err != nil {
		return err
	}
	fmt.Printf("%d machines, a bundle of %d bytes, load %s\n", len(dirs), len(file), load)
	fmt.Printf("rollout        %.2f s\n", took.Seconds())
	fmt.Printf("leader memory  %.1f MiB before, %.1f MiB at peak\n", before/(1<<20), peak/(1<<20))
	fmt.Printf("disk limit     %.2f s to write and sync one copy per machine\n", time.Since(began).Seconds())
	return nil
}

// trustedBundle signs a bundle of random bytes with a new key, and has each state directory trust that key.
func (m *measurer) trustedBundle(ctx context.Context, fleet string, dirs []string) ([]byte, error) {
	folder, data := filepath.Join(m.dir, "site"), make([]byte, m.rolloutMiB<<20)
	entropy(data)
	if err := errors.Join(os.Mkdir(folder, 0o700),
		os.WriteFile(filepath.Join(folder, "apply"), []byte("#!/bin/sh\ntest -s data\n"), 0o700),
		os.WriteFile(filepath.Join(folder, "data"), data, 0o600)); err != nil {
		return nil, err
	}
	seed := make([]byte, ed25519.SeedSize)
	entropy(seed)
	signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed))
	if err != nil {
		return nil, err
	}
	for _, dir := range dirs {
		if err := bundle.Locate(dir).Trust(ctx, bundle.Key{PublicKey: signer.PublicKey()}); err != nil {
			return nil, err
		}
	}
	archive, err := bundle.Pack(folder)
	if err != nil {
		return nil, err
	}
	return bundle.Sign(archive, fleet, time.Now().Unix(), signer)
}

// push uploads a bundle and waits until every machine has applied it.
func (n *node) push(ctx context.Context, file []byte) error {
	for _, part := range rollout.PushRequests(file, "") {
		payload, err := json.Marshal(part)
		if err != nil {
			return err
		}
		if _, err := n.admin().Call(ctx, wire.VerbPush, payload); err != nil {
			return err
		}
	}
	return lookUntil(ctx, "every machine is up to date", func() (bool, error) {
		time.Sleep(100 * time.Millisecond) // as pacectl push does; asking more often would load the leader
		fleet, err := status[api.ClusterStatus](ctx, n, "cluster")
		done := true
		for _, m := range fleet.Members {
			if m.ConfigurationError != "" {
				return false, fmt.Errorf("%s: %s", m.Name, m.ConfigurationError)
			}
			done = done && m.Bundle != ""
		}
		return done, err
	})
}
