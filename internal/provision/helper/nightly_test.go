//go:build nightly

package helper

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestHelperInPowerShell(t *testing.T) {
	if _, err := exec.LookPath("pwsh"); err != nil {
		t.Skip("needs PowerShell (pwsh)")
	}
	example, err := os.ReadFile("../../../docs/examples/helper.ps1")
	if err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct{ script, stdout, stderr string }{
		"the example":    {script: string(example), stdout: "ntp.Köln.example.com"},
		"its row":        {script: string(example), stdout: `"threads": "24"`},
		"$input":         {script: "($input | ConvertFrom-Json).pace.labels.site", stdout: "Köln"},
		"parameter":      {script: "[CmdletBinding()] param($Other, $Name); $Name", stdout: "ann's $x"},
		"failing cmdlet": {script: "Get-Item missing.txt; '{}'", stderr: "missing.txt"},
	} {
		t.Run(name, func(t *testing.T) {
			folder := t.TempDir()
			script := filepath.Join(folder, "ann's helper.ps1")
			if err := os.WriteFile(script, []byte(c.script), 0o600); err != nil {
				t.Fatal(err)
			}

			argv := inPowerShell("pwsh", []string{script, "-Name", "ann's $x"})
			cmd := exec.Command(argv[0], argv[1:]...)
			cmd.Env = append(os.Environ(), "HOME="+folder,
				"POWERSHELL_TELEMETRY_OPTOUT=1", "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1")
			cmd.Stdin = strings.NewReader(`{"pace":{"labels":{"site":"Köln"},"row":{"threads":"24"}}}`)
			var stderr strings.Builder
			cmd.Stderr = &stderr
			stdout, err := cmd.Output()

			printed := strings.Contains(string(stdout), c.stdout) && strings.Contains(stderr.String(), c.stderr)
			if !printed || (err == nil) != (c.stderr == "") {
				t.Errorf("%v\nstdout: %s\nstderr: %s", err, stdout, &stderr)
			}
		})
	}
}
