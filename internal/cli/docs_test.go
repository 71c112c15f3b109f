package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"pace-node/internal/machine/config"
)

// checkCommand fails if argv has an unknown command or flag. It ignores values, which may be placeholders.
func checkCommand(argv []string, nodeHelp string) error {
	help := nodeHelp
	if argv[0] == "pacectl" {
		root := Commands()
		root.InitDefaultHelpCmd()
		root.InitDefaultCompletionCmd()
		cmd, rest, _ := root.Find(argv[1:])
		if cmd.HasSubCommands() && len(rest) > 0 && regexp.MustCompile(`^([a-z][a-z-]*)?[a-z]$`).MatchString(rest[0]) {
			return fmt.Errorf("unknown command %q", rest[0])
		}
		help = cmd.UsageString() + " --help --version --config --scheduler "
	}
	for _, arg := range argv[1:] {
		if arg == "--" { // The rest is another program's command line.
			break
		}
		flag := regexp.MustCompile(`^--[a-z-]+`).FindString(arg)
		if flag != "" && !regexp.MustCompile(flag+`[^a-z-]`).MatchString(help) {
			return fmt.Errorf("unknown flag %s", flag)
		}
	}
	return nil
}

// documentedCommand finds our commands at the start of a line, after a prompt or in backticks.
var documentedCommand = regexp.MustCompile("(?m)(?:^|\\$ |`)(?:sudo )?(?:build/)?(pacectl |pace-node --)([^`#|;&\n]*)")

func TestCommandsInDocsExist(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; make test-all runs it")
	}
	var nodeHelp strings.Builder
	if err := config.Help(&nodeHelp); err != nil {
		t.Fatal(err)
	}
	for _, folder := range []string{".", "docs", "docs/*", "packaging/monitoring"} {
		pages, _ := filepath.Glob(filepath.Join("../..", folder, "*.md"))
		if len(pages) == 0 {
			t.Errorf("no pages in %s", folder)
		}
		for _, page := range pages {
			content, err := os.ReadFile(page)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range documentedCommand.FindAllStringSubmatch(string(content), -1) {
				if err := checkCommand(strings.Fields(m[1]+m[2]), nodeHelp.String()); err != nil {
					t.Errorf("%s: %s: %v", page, m[1]+m[2], err)
				}
			}
		}
	}
}
