package node

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/host"
)

// textLog makes a machine write the log that people read into out.
func textLog(out *story) tweak {
	return func(c *Config) { c.Logger = slog.New(host.NewStderr(out, slog.LevelInfo, "text")) }
}

func TestSimLogOfAJoinHasAtMostSevenPlainLines(t *testing.T) {
	for name, own := range map[string]tweak{"no options": func(*Config) {}, "the leader's options": provisioning} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 1201, func(t *testing.T, s *sim) {
				var leader, joiner story
				a := s.boot(0, provisioning, textLog(&leader))
				time.Sleep(2 * time.Second)
				b := s.boot(1, own, textLog(&joiner))
				time.Sleep(time.Minute)
				s.joined(a, b)
				time.Sleep(3 * time.Minute)
				leader.tell(t, 50)
				joiner.tell(t, 50)

				lines := joiner.all()
				if len(lines) > 7 || !strings.Contains(lines[len(lines)-1], "applied") {
					t.Errorf("got %d lines, want at most 7 that end with the configuration", len(lines))
				}
				for _, line := range lines {
					if !strings.Contains(line, " INFO ") || strings.Contains(line, "=") || len(line) > 120 {
						t.Errorf("not a plain info line: %s", line)
					}
				}
				for _, want := range []string{
					b.port.ListenerAddr().String(), b.port.AnsweringAddr().String(), "pacectl approve", a.name,
				} {
					if joiner.count(want) == 0 {
						t.Errorf("no line contains %q", want)
					}
				}
				if leader.count(b.name) == 0 || leader.count(" INFO ") != len(leader.all()) {
					t.Error("the leader must name the new machine, and log no warning")
				}
			})
		})
	}
}

func TestSimHandOverLogsNoError(t *testing.T) {
	simulate(t, 1202, func(t *testing.T, s *sim) {
		a := s.boot(0, provisioning)
		time.Sleep(2 * time.Second)
		for i := 1; i < 3; i++ {
			s.joined(a, s.boot(i, provisioning))
			s.promote(a, s.nodes[i])
		}
		for range 6 {
			time.Sleep(10 * time.Second)
			leader := slices.IndexFunc(s.nodes, func(n *Node) bool { return n.serving.Load().leads() })
			s.halt(leader)
			s.boot(leader)
		}
		if s.log.count("level=ERROR") > 0 || s.log.count("event=leading") < 5 {
			s.log.tell(t, 200)
			t.Error("want new leaders and no error")
		}
	})
}
