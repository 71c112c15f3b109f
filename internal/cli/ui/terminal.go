package ui

import (
	"os"

	"golang.org/x/term"
)

// Terminal describes where a command's output goes. The zero value is a pipe.
type Terminal struct {
	OnScreen    bool // standard output is a terminal, so no other machine's bytes may reach it unescaped
	Interactive bool // a person can see a question and answer it
	Watched     bool // a person can see a question, but standard input may be a pipe or a file
	Colour      bool // ANSI escapes are understood and wanted
	Width       int  // in columns; 0 means no limit
	Height      int  // in lines; 0 if it is unknown
}

// ThisTerminal describes this process's standard streams. It honours NO_COLOR and TERM=dumb.
func ThisTerminal() Terminal {
	isTerminal := func(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }
	if !isTerminal(os.Stdout) || !isTerminal(os.Stderr) {
		return Terminal{OnScreen: isTerminal(os.Stdout)}
	}

	width, height, _ := term.GetSize(int(os.Stdout.Fd())) // 0 if it is unknown
	colour := os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
	if colour {
		colour = enableANSI(os.Stdout)
	}
	return Terminal{
		OnScreen: true, Watched: true, Interactive: isTerminal(os.Stdin),
		Colour: colour, Width: width, Height: height,
	}
}

// MessageWidth returns how many columns a line on standard error can have without wrapping.
func MessageWidth() int {
	const usual = 80 // The output may reach a terminal through a pipe.
	if width, _, err := term.GetSize(int(os.Stderr.Fd())); err == nil && width > 0 {
		return width
	}
	return usual
}
