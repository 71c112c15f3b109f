//go:build unix

package node

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"pace-node/internal/wire"
)

func (s *sim) dryRun(leader, m *Node) error {
	_, err := leader.Queue(s.t.Context(), local, wire.QueueRequest{Op: "run-helper", ID: m.id})
	return err
}

func TestSimBrokenHelperScriptNamesTheCause(t *testing.T) {
	const body = "echo '\ufeff" + `{"configuration":{"a":"b"}}'` + "\n"
	for firstLine, want := range map[string]string{
		"#!/bin/sh\n":           "", // the control, whose answer starts with a byte order mark
		"#!/bin/sh\r\n":         "CRLF",
		"#!/usr/bin/env sh\r\n": "CRLF",
		"":                      "#!",
		"\ufeff#!/bin/sh\n":     "byte order mark",
		"#!/no/such/shell\n":    "/no/such/shell",
	} {
		helper := filepath.Join(t.TempDir(), "helper")
		syscall.ForkLock.RLock() // A child that inherits the open file would cause ETXTBSY.
		err := os.WriteFile(helper, []byte(firstLine+body), 0o700)
		syscall.ForkLock.RUnlock()
		if err != nil {
			t.Fatal(err)
		}
		simulate(t, 1207, func(t *testing.T, s *sim) {
			a := s.boot(0, func(c *Config) { c.Settings.Provision.Helper = helper })
			if want == "" {
				s.want(time.Minute, "it is configured", func() bool { return provisioned(a, a) })
				return
			}
			time.Sleep(2 * time.Second)
			s.refusedWith(s.dryRun(a, a), want)
			if _, queue := s.queueOf(a); !strings.Contains(queue[a.id].LastError, want) {
				t.Errorf("first line %q: got %+v, want %q", firstLine, queue[a.id], want)
			}
		})
	}
}

func TestSimDryRunChecksEverythingAndChangesNothing(t *testing.T) {
	simulate(t, 1208, func(t *testing.T, s *sim) {
		file := filepath.Join(s.dir, "default.json")
		answer := func(more string) { // with a byte order mark, as Notepad writes it
			s.must(os.WriteFile(file, []byte("\ufeff"+`{"configuration":{"a":"b"}`+more+"}\r\n"), 0o600))
		}
		answer("")
		a := s.boot(0, func(c *Config) { c.Settings.Provision.Default = file })
		time.Sleep(2 * time.Second)
		b := s.boot(1)
		s.joined(a, b)
		s.want(time.Minute, "it is configured", func() bool { return provisioned(b, a) })
		manifest := func() string {
			data, err := os.ReadFile(filepath.Join(b.dir.Path(), "provisioned", "current", "manifest.json"))
			s.must(err)
			return string(data)
		}
		before := manifest()

		for more, want := range map[string]string{
			`,"pace":{"files":{"/etc/motd":{"text":""}}}`:           "/etc/motd",
			`,"pace":{"files":{"a":{"text":""},"a/b":{"text":""}}}`: "a/b",
			`,"certificate":"junk"`:                                 "certificate",
		} {
			answer(more)
			s.refusedWith(s.dryRun(a, b), want)
		}
		answer(`,"pace":{"files":{"motd":{"text":""}}}`)
		s.must(s.dryRun(a, b))
		time.Sleep(2 * time.Minute)
		if manifest() != before || !provisioned(b, a) {
			t.Error("a dry run changed the machine")
		}
	})
}
