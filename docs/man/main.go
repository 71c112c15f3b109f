// Command man prints the manual page pacectl.1 or pace-node.8. The package builders run it.
package main

import (
	"cmp"
	"fmt"
	"log"
	"os"
	"strings"

	"pace-node/internal/cli"
	"pace-node/internal/config"
)

const exitStatuses = `0   success
1   failure
2   invalid usage
4   the fleet refused
5   no answer, or no leader
78  invalid configuration
`

func main() {
	switch strings.Join(os.Args[1:], " ") {
	case "pacectl.1":
		pacectl()
	case "pace-node.8":
		node()
	default:
		log.Fatal("usage: go run ./docs/man pacectl.1|pace-node.8")
	}
}

func section(heading, body string) {
	roff := strings.NewReplacer(`\`, `\e`, "-", `\-`, "…", "...", "\n.", "\n\\&.", "\n'", "\n\\&'")
	fmt.Printf("%s\n.nf\n%s\n.fi\n", heading, roff.Replace(strings.TrimSpace(body)))
}

func pacectl() {
	root := cli.Commands()
	fmt.Println(".TH PACECTL 1 \"\" pace-node\n.SH NAME\npacectl \\- manage a fleet of machines")
	section(".SH DESCRIPTION", root.Long+"\n\n"+root.UsageString())
	fmt.Println(".SH COMMANDS")
	for _, cmd := range root.Commands() {
		usage, _, _ := strings.Cut(cmd.UsageString(), "Global Flags:")
		section(".SS "+cmd.Name(), cmp.Or(cmd.Long, cmd.Short+".")+"\n\n"+usage)
	}
	section(".SH EXIT STATUS", exitStatuses)
	fmt.Println(".SH SEE ALSO\n.BR pace\\-node (8)")
}

func node() {
	var help strings.Builder
	if err := config.Help(&help); err != nil {
		log.Fatal(err)
	}
	fmt.Println(".TH PACE-NODE 8 \"\" pace-node\n.SH NAME\npace-node \\- make machines one fleet and configure them")
	section(".SH DESCRIPTION", help.String())
	fmt.Println(".SH SEE ALSO\n.BR pacectl (1)")
}
