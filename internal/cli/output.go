package cli

import (
	"cmp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/await"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/util/async"
)

// followPoll is the time between two requests of "pacectl output --follow".
const followPoll = 300 * time.Millisecond

func outputCmd(s *session.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "output [MACHINE]",
		Short: "Show what a machine's scripts or runs have printed",
		Long: "Show what a machine's scripts printed in its latest attempt.\n" +
			"For an earlier attempt, or for a run, look up its number with: pacectl history MACHINE\n" +
			"The exit status is 65 if the machine has cut the middle out of a long output.",
		Example: "  pacectl output birch\n  pacectl output birch --follow\n" +
			"  pacectl output birch --attempt=57",
		Args:              takes(0, 1),
		ValidArgsFunction: machineCompletion(s),
	}
	follow := cmd.Flags().BoolP("follow", "f", false, "keep printing until the attempt has ended")
	attempt := cmd.Flags().Uint32("attempt", 0, "show the attempt or run with this `NUMBER` in the history")

	cmd.RunE = func(_ *cobra.Command, args []string) error {
		f, m, err := s.FindOrSelf(args)
		if err != nil {
			return err
		}

		request := api.OutputRequest{ID: m.ID, Attempt: int64(*attempt)}
		// With Own, the node that pacectl talks to has the output itself, so the request needs no leader.
		reader := api.OutputReader{Send: s.Send, Own: m.Self, Request: request}
		p := &outputPrinter{session: s, name: f.Name(m), reader: reader}
		output, err := p.reader.Read(s.Ctx)
		if err != nil {
			return err
		}
		if *attempt != 0 && output.Attempt == 0 { // not found
			return ui.Refusal(api.CodeUnknownAttempt, "To list those that it keeps, run: pacectl history "+f.Arg(m),
				"%s has no attempt or run %d", p.name, *attempt)
		}
		return p.show(output, *follow)
	}
	return cmd
}

// outputPrinter prints the output of one attempt to apply a bundle, as that output arrives.
type outputPrinter struct {
	session *session.Session
	name    string // of the machine
	reader  api.OutputReader

	last    *api.Output // the piece that was printed last
	section int64       // of the text that was printed last; each start of a script begins a new section
	midLine bool        // the text that was printed last did not end with a newline
	cut     int64       // how many bytes the machine has left out
}

// show prints the output so far. With follow, it keeps printing until the attempt has ended.
func (p *outputPrinter) show(output api.Output, follow bool) error {
	for {
		final := !follow || !output.Running
		hasChanged := p.last == nil || len(output.Parts) > 0 || output.Phase != p.last.Phase
		if final || hasChanged {
			if err := p.session.UI.Print(&output, func(t *ui.Text) { p.render(t, output, final) }); err != nil {
				return err
			}
		}

		for _, part := range output.Parts {
			p.cut += part.Cut
		}
		if final {
			return p.reportCut()
		}
		p.last = new(output) // a copy, because output is overwritten below

		var err error
		if output, err = p.next(); err != nil {
			return err
		}
	}
}

// reportCut prints a note and returns the exit status 65 if the output is incomplete. The text already has a line
// "N bytes cut here", but a filter such as grep would drop that line.
func (p *outputPrinter) reportCut() error {
	if p.cut == 0 {
		return nil
	}
	p.session.UI.Note("the output is incomplete, because %s has cut %s out of its middle", p.name,
		ui.Count(int(p.cut), "byte"))
	return ui.ExitStatus(config.ExitAltered)
}

// next polls for more output. It retries errors, because the machine or the voter in between may be rebooting.
// It gives up after await.RestartTimeout, or at once after a refusal for which a retry will not help.
func (p *outputPrinter) next() (api.Output, error) {
	began := time.Now()
	for wait := followPoll; async.Sleep(p.session.Ctx, wait); wait = time.Second {
		output, err := p.reader.Read(p.session.Ctx)
		if err == nil {
			return output, nil
		}
		if api.HasCode(err, wire.CodeRefusedByRule) || time.Since(began) > await.RestartTimeout {
			return output, err
		}

		isFirstFailure := wait == followPoll
		if isFirstFailure && p.session.Ctx.Err() == nil {
			p.session.UI.Note("%s; still trying", api.FailureOf(err).Reason)
		}
		p.session.Disconnect() // The connection may be dead. The next request connects again.
	}

	// Sleep fails only if the user has interrupted the command.
	return api.Output{}, &api.Failure{Code: api.CodeInterrupted, Exit: config.ExitFailed,
		Reason: "stopped following, but the attempt continues", Remedy: "To see its state, run: pacectl rollout"}
}

var stepTitles = map[messages.Step]string{
	messages.StepPreviousFiles:       "reverting the files",
	messages.StepPreviousBeforeFiles: "before-files of the previous bundle",
	messages.StepPreviousApply:       "apply of the previous bundle",
	messages.StepLatestCheck:         "the latest check",
}

// render adds one piece of the output to t. final says that no further piece will be printed.
func (p *outputPrinter) render(t *ui.Text, output api.Output, final bool) {
	switch {
	case p.last != nil:
		// The heading came with the first piece.
	case output.Attempt == 0:
		t.Line("%s has not run a bundle yet.", ui.Bold(p.name))
	default:
		t.Line("%s, attempt %d, %s", ui.Bold(p.name), output.Attempt, output.What)
	}

	for _, part := range output.Parts {
		if part.Section != p.section {
			p.section = part.Section
			p.remark(t, "--- %s ---", ui.Bold(cmp.Or(stepTitles[part.Step], string(part.Step))))
		}
		if part.Cut > 0 {
			p.remark(t, "--- %s ---", ui.Yellow(ui.Count(int(part.Cut), "byte")+" cut here"))
		}
		if part.Text != "" {
			t.WriteString(ui.EscapeLines(part.Text))
			p.midLine = !strings.HasSuffix(part.Text, "\n")
		}
	}

	switch {
	case !final:
		// More output follows.
	case output.Running:
		p.remark(t, "--- still %s; to see more, add --follow ---", string(output.Phase))
	case output.Phase != messages.Idle: // Only the latest attempt reports its phase. Earlier ones report Idle.
		p.remark(t, "--- result of the attempt: %s ---", phase(output.Phase))
	}
}

// remark adds a line that is not from a script.
func (p *outputPrinter) remark(t *ui.Text, format string, args ...any) {
	if p.midLine {
		t.WriteString("\n")
		p.midLine = false
	}
	t.Line(format, args...)
}

func phase(p messages.Phase) ui.Styled {
	if p == messages.Failed {
		return ui.Red(string(p))
	}
	return ui.Plain(string(p))
}
