//go:build unix

package helper

import (
	"testing"
	"time"

	"pace-node/internal/system/process"
)

func TestHelperTimeout(t *testing.T) {
	slow := Helper{Runner: process.Run, argv: []string{"sleep", "600"}, timeout: time.Millisecond}
	_, err := slow.Run(t.Context(), nil)
	if reasonOf(err) != reasonTimeout {
		t.Errorf("got %v", err)
	}
}
