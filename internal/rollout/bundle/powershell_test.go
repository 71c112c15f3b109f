package bundle

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func TestPowerShellFailuresCount(t *testing.T) {
	shell, exit7 := "pwsh", "sh -c 'exit 7'"
	if runtime.GOOS == "windows" {
		shell, exit7 = "powershell", "cmd /c exit 7"
	}
	// Wine has a program of that name, which does nothing.
	if sum, _ := exec.Command(shell, "-NoProfile", "-Command", "1+1").Output(); len(sum) == 0 {
		t.Skip("needs PowerShell (pwsh)")
	}
	example, err := os.ReadFile("../../../docs/examples/powershell/apply.ps1")
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name, script string
		status       int
		lastLine     string
	}{
		{"the example", string(example), 0, "birch"},
		{"failing cmdlet", "Copy-Item missing.txt b; 'went on'", 1, "missing.txt"},
		{"misspelt command", "Cpy-Item a b; 'went on'", 1, ""},
		{"syntax error", "if (", 1, ""},
		{"failing last program", exit7, 7, ""},
		{"failure that the script accepts", exit7 + "; exit 0", 0, ""},
		{"own status", "'Köln'; exit 3", 3, "Köln"},
	} {
		t.Run(c.name, func(t *testing.T) {
			folder := t.TempDir()
			if err := os.WriteFile(filepath.Join(folder, "apply.ps1"), []byte("\ufeff"+c.script), 0o600); err != nil {
				t.Fatal(err)
			}

			argv := powerShell(shell, "apply.ps1")
			cmd := exec.Command(argv[0], argv[1:]...)
			cmd.Dir = folder
			cmd.Env = append(os.Environ(), "HOME="+folder, "ProgramFiles="+folder, "PACE_NAME=birch",
				"POWERSHELL_TELEMETRY_OPTOUT=1", "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1")
			output, _ := cmd.CombinedOutput()

			lines := strings.Split(strings.TrimSpace(string(output)), "\n")
			if cmd.ProcessState.ExitCode() != c.status || !strings.Contains(lines[len(lines)-1], c.lastLine) {
				t.Errorf("%v, want status %d and %q at the end:\n%s", cmd.ProcessState, c.status, c.lastLine, output)
			}
		})
	}
}
