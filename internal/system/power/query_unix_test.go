//go:build unix

package power

import "testing"

func TestQueryDoesNotWaitForAChildOfTheProgram(t *testing.T) {
	if output, _ := query("sh", "-c", "{ sleep 10; echo late; } & echo early"); output != "early" {
		t.Errorf("got %q", output)
	}
}
