package power

import (
	"os"
	"path/filepath"
	"testing"
)

func TestAShutdownThatBeginsDuringTheLookIsNotMissed(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("SCHEDULE", filepath.Join(dir, "scheduled"))

	// logind begins the shutdown just after it has answered, and systemd has not heard of that yet.
	for name, content := range map[string]string{
		"scheduled": "MODE=reboot",
		"busctl":    "#!/bin/sh\necho b false; rm -f \"$SCHEDULE\"\n",
		"systemctl": "#!/bin/sh\necho running\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	if shutdownStage(os.Getenv("SCHEDULE")) == "" {
		t.Error("the shutdown counts as cancelled")
	}
	if stage := shutdownStage(os.Getenv("SCHEDULE")); stage != "" {
		t.Errorf("without a schedule or a shutdown, got %q", stage)
	}
}
