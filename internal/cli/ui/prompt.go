package ui

import (
	"fmt"
	"io"
	"strings"

	"pace-node/internal/system/process"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
	"pace-node/internal/util/suggest"
)

// Interactive reports whether a person can answer questions.
func (c *Console) Interactive() bool { return c.Terminal.Interactive && !c.JSON }

// Ask prints a question and returns the answer. It returns false at the end of input and on an interrupt.
// On a terminal, only what is typed after the question counts.
func (c *Console) Ask(question string) (answer string, ok bool) { return c.AskWith(question, ReadLine) }

// AskWith is Ask for an answer that read takes from the input.
func (c *Console) AskWith(question string, read func(io.Reader) (string, error)) (answer string, ok bool) {
	if err := process.DiscardTyped(c.Stdin); err != nil {
		c.Note("%v", err)
		return "", false
	}
	fmt.Fprint(c.Stderr, display.Sentence(question)) // Sentence escapes control characters.

	// A read cannot be canceled, so it needs a goroutine of its own.
	answers := make(chan string, 1)
	go func() {
		defer close(answers)
		if line, err := read(c.Stdin); err == nil {
			answers <- strings.TrimSpace(line)
		}
	}()

	select {
	case answer, ok = <-answers:
	case <-c.ctx.Done():
	}
	if !ok {
		fmt.Fprintln(c.Stderr)
	}
	return answer, ok
}

// Agrees asks a question, and reports whether the answer is yes.
func (c *Console) Agrees(question string) bool {
	answer, _ := c.Ask(question + " (yes, no) ")
	return answer == "yes" || answer == "y"
}

// AskOnKeyboard makes Ask read its answers from the terminal, even if standard input is a file or a pipe.
// That lasts until restore is called. If there is no terminal, AskOnKeyboard changes nothing.
func (c *Console) AskOnKeyboard() (restore func()) {
	if !c.Terminal.Watched { // No person reads the output, so nobody would see the question.
		return func() {}
	}
	keyboard, err := process.OpenTerminal()
	if err != nil {
		return func() {}
	}

	before := c.Streams // It includes c.Stdin and c.Terminal.
	c.Stdin = keyboard
	c.Terminal.Interactive = true
	return func() {
		c.Streams = before
		go keyboard.Close() // After Ctrl-C, a read may still be waiting, and on Windows Close waits for that.
	}
}

// Confirm explains a change that cannot be undone, and makes the user type word.
// yes is the flag --yes, which skips the explanation and the question.
func (c *Console) Confirm(yes bool, word string, explanation ...string) error {
	if yes {
		return nil
	}
	lines := slicesx.Map(slicesx.Map(explanation, suggest.Advice), display.Sentence)
	hint := "Run it in a terminal, or add --yes."
	if c.JSON { // A script sees only the error, so the error must say what --yes would agree to.
		hint = strings.Join(append(lines, hint), "\n")
	} else {
		fmt.Fprintln(c.Stderr, strings.Join(lines, "\n"))
	}

	if !c.Interactive() {
		return UsageError(hint, "this needs confirmation; nothing was changed")
	}
	answer, ok := c.Ask("Type " + word + " to confirm: ")
	if !ok || answer != word {
		return UsageError("To go ahead, run it again and type "+word+".", "not confirmed; nothing was changed")
	}
	return nil
}

// ConfirmRisks makes the user type yes, if there is any risk. Each risk is a sentence.
func (c *Console) ConfirmRisks(risks []string) error {
	return c.Confirm(len(risks) == 0, "yes", risks...)
}

// ConfirmOrNote is ConfirmRisks for risks that the user must also read with yes, which is the flag --yes.
func (c *Console) ConfirmOrNote(yes bool, risks []string) error {
	if !yes {
		return c.ConfirmRisks(risks)
	}
	for _, risk := range risks {
		c.Note("%s", risk)
	}
	return nil
}
