package demo

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"
)

// narrator prints the demo's output. On a terminal, the last line shows the current
// activity and its elapsed time; otherwise, a line is printed when an activity is
// slow. It is safe for concurrent use.
type narrator struct {
	out             io.Writer
	terminal, color bool
	start           time.Time
	stop            chan struct{}
	wg              sync.WaitGroup

	mu          sync.Mutex
	activity    string    // current activity; empty if none
	since       time.Time // when the activity started or the last line was printed
	statusShown bool      // the status line is on the terminal
}

const (
	hintColumn           = 86              // column at which suggested commands start
	slowActivityInterval = 5 * time.Second // between "still running" lines when not on a terminal
)

func newNarrator(o Options) *narrator {
	n := &narrator{out: o.Out, terminal: o.Terminal, color: o.Colour, start: time.Now(), stop: make(chan struct{})}
	n.wg.Go(n.refreshStatusLoop)
	return n
}

func (n *narrator) close() {
	close(n.stop)
	n.wg.Wait()
	n.setActivity("")
}

// refreshStatusLoop updates the status line until the narrator is closed.
func (n *narrator) refreshStatusLoop() {
	period := time.Second
	if n.terminal {
		period = 100 * time.Millisecond
	}
	t := time.NewTicker(period)
	defer t.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-t.C:
		}
		n.mu.Lock()
		waited := time.Since(n.since)
		switch {
		case n.activity == "":
		case n.terminal:
			fmt.Fprintf(n.out, "\r\x1b[K%s  %s … %.1fs", n.formatElapsed(), n.activity, waited.Seconds())
			n.statusShown = true
		case waited >= slowActivityInterval:
			fmt.Fprintf(n.out, "%s  %s: still running\n", n.formatElapsed(), n.activity)
			n.since = time.Now()
		}
		n.mu.Unlock()
	}
}

// setActivity sets the activity in the status line. An empty string clears it.
func (n *narrator) setActivity(what string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.clearStatusLine()
	n.activity, n.since = what, time.Now()
}

func (n *narrator) clearStatusLine() {
	if n.statusShown {
		fmt.Fprint(n.out, "\r\x1b[K")
		n.statusShown = false
	}
}

func (n *narrator) formatElapsed() string {
	return fmt.Sprintf("%5.1fs", time.Since(n.start).Seconds())
}

// printHeading prints the title of a section of the demo.
func (n *narrator) printHeading(title string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.clearStatusLine()
	fmt.Fprintf(n.out, "\n%s\n", n.colorize("1", title))
}

// printStep prints a timestamped line, followed by an optional command that shows
// more detail.
func (n *narrator) printStep(what, command string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.clearStatusLine()
	what = stripControlChars(what)
	text := n.formatElapsed() + "  " + what
	if command != "" {
		text += strings.Repeat(" ", max(2, hintColumn-utf8.RuneCountInString(text))) + n.colorize("2", "$ "+command)
	}
	fmt.Fprintln(n.out, text)
	n.since = time.Now()
}

// printPassedCheck prints a line with a check mark.
func (n *narrator) printPassedCheck(what string) { n.printStep(n.colorize("32", "✓")+" "+what, "") }

// printBlock prints a block of text, indented.
func (n *narrator) printBlock(block string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.clearStatusLine()
	for line := range strings.Lines(strings.TrimRight(block, "\n")) {
		fmt.Fprintln(n.out, "        "+strings.TrimRight(stripControlChars(line), "\n"))
	}
}

// printRaw prints text, such as a prompt, with no prefix.
func (n *narrator) printRaw(text string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.clearStatusLine()
	fmt.Fprint(n.out, text)
}

func (n *narrator) colorize(code, text string) string {
	if !n.color {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

// stripControlChars removes control characters, except newlines, tabs and the escape
// character that colors need.
func stripControlChars(s string) string {
	return strings.Map(func(r rune) rune {
		if r == '\n' || r == '\t' || r == '\x1b' || !unicode.IsControl(r) && !unicode.Is(unicode.Bidi_Control, r) {
			return r
		}
		return -1
	}, s)
}

// decisionMenu is the menu shown at the first approval.
const decisionMenu = `
        What do you want to do?
          m  approve as marta, a release manager
          a  approve as ana, who wrote the change
          w  see why the run is waiting
          r  reject it as marta
          q  quit
`

// promptChoice shows the menu and prompts until the user enters a valid choice.
func (s *walkthrough) promptChoice(ctx context.Context) string {
	s.narrator.setActivity("")
	s.narrator.printRaw(decisionMenu)
	for {
		s.narrator.printRaw("        > ")
		answer := strings.ToLower(strings.TrimSpace(s.readLine(ctx)))
		if answer != "" && strings.Contains("mawrq", answer[:1]) {
			return answer[:1]
		}
		s.narrator.printRaw("        m, a, w, r or q?\n")
	}
}

// readLine returns the next line of user input. The end of input quits the demo.
func (s *walkthrough) readLine(ctx context.Context) string {
	if s.inputLines == nil {
		lines := make(chan string)
		s.inputLines = lines
		go func() {
			defer close(lines)
			for in := bufio.NewScanner(s.options.In); in.Scan(); {
				lines <- in.Text()
			}
		}()
	}
	select {
	case <-ctx.Done():
		abortOnError(context.Cause(ctx))
	case line, ok := <-s.inputLines:
		if ok {
			return line
		}
	}
	panic(stepFailure{ErrQuit})
}
