// Command man prints a manual page, or a shell's completions for pacectl. The package builders run it.
// Its test writes the text of the manual pages to docs/reference/commands.md.
package main

import (
	"cmp"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"pace-node/internal/cli"
	"pace-node/internal/machine/config"
)

const exitStatuses = `0   success
1   failure
2   invalid usage
3   diff has found differences
4   the fleet refused
5   no answer, or no leader; a change that was sent may still take effect
65  a script's output was cut, or run has masked a secret in it
75  nothing failed, but a part is not done, as when machines still wait
78  invalid configuration
130 interrupted by Ctrl-C
141 the reader of the output, such as head, has closed the pipe
`

func main() {

	var err error
	switch strings.Join(os.Args[1:], " ") {
	case "pacectl.1":
		pacectl()
	case "pace-node.8":
		node()
	case "pacectl.bash":
		err = cli.Commands().GenBashCompletionV2(os.Stdout, true) // with descriptions
	case "pacectl.fish":
		err = cli.Commands().GenFishCompletion(os.Stdout, true) // with descriptions
	case "pacectl.zsh":
		err = cli.Commands().GenZshCompletion(os.Stdout)
	default:
		log.Fatal("usage: go run ./docs/man pacectl.1|pace-node.8|pacectl.bash|pacectl.fish|pacectl.zsh")
	}
	if err != nil {
		log.Fatal(err)
	}
}

// commands lists the visible commands below parent, each followed by its subcommands.
func commands(parent *cobra.Command) []*cobra.Command {
	var all []*cobra.Command
	for _, cmd := range parent.Commands() {
		if cmd.IsAvailableCommand() {
			all = append(all, cmd)
			all = append(all, commands(cmd)...)
		}
	}
	return all
}

// commandHelp is what --help prints, without the flags that all commands share.
func commandHelp(cmd *cobra.Command) string {
	usage, _, _ := strings.Cut(cmd.UsageString(), "Global Flags:")
	return cmp.Or(cmd.Long, cmd.Short+".") + "\n\n" + usage
}

func nodeHelp() string {
	var help strings.Builder
	if err := config.Help(&help); err != nil {
		log.Fatal(err)
	}
	return help.String()
}

func section(heading, body string) {
	roff := strings.NewReplacer(`\`, `\e`, "-", `\-`, "…", "...", "\n.", "\n\\&.", "\n'", "\n\\&'")
	fmt.Printf("%s\n.nf\n%s\n.fi\n", heading, roff.Replace(strings.TrimSpace(body)))
}

func pacectl() {
	root := cli.Commands()
	fmt.Println(".TH PACECTL 1 \"\" pace-node\n.SH NAME\npacectl \\- manage a fleet of machines")
	section(".SH DESCRIPTION", commandHelp(root))
	fmt.Println(".SH COMMANDS")
	for _, cmd := range commands(root) {
		section(".SS "+strings.TrimPrefix(cmd.CommandPath(), "pacectl "), commandHelp(cmd))
	}
	section(".SH EXIT STATUS", exitStatuses)
	fmt.Println(".SH SEE ALSO\n.BR pace\\-node (8)")
}

func node() {
	fmt.Println(".TH PACE-NODE 8 \"\" pace-node\n.SH NAME\npace-node \\- make machines one fleet and configure them")
	section(".SH DESCRIPTION", nodeHelp())
	fmt.Println(".SH SEE ALSO\n.BR pacectl (1)")
}
