package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// longPollWait is how long the engine may hold a request while waiting for new data.
const longPollWait = 10 * time.Second

func (a *app) watchCommand() *cobra.Command {
	var exitStatus bool
	cmd := &cobra.Command{
		Use:   "watch RUN",
		Short: "Follow a run until it ends, one line per event",
		Long: `Follows a run until it ends and prints one line per event. If a command fails,
its last output is shown. The exit code is 7 if the run does not succeed. With
--exit-status, the command exits with 6 when the run is waiting for user action.`,
		Example: `  penstock watch k3f9
  penstock watch k3f9 -o json | jq -r .type`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			run, err := fetch[events.RunView](cmd.Context(), a, events.VerbGet, events.GetRun{Run: arg[0]})
			if err != nil {
				return err
			}
			return a.watchRun(cmd.Context(), run.ID, exitStatus)
		},
	}
	cmd.Flags().BoolVar(&exitStatus, "exit-status", false, "exit with 6 when the run is waiting for user action")
	return cmd
}

// watchRun prints a run's events until it ends or, with stopWaiting, until it is
// waiting for user action. The returned error determines the exit code.
func (a *app) watchRun(ctx context.Context, run string, stopWaiting bool) error {
	ctx, cancel := a.withFollowTimeout(ctx)
	defer cancel()
	err := a.pollRunEvents(ctx, run, stopWaiting)
	if ctx.Err() == nil {
		return err
	}
	resumeHint := fmt.Sprintf("run %s is still running; to follow it: penstock watch %s", run, run)
	if f, ok := errors.AsType[*failure](context.Cause(ctx)); ok { // the --timeout deadline has passed
		return f.withHint("%s", resumeHint)
	}
	return (&failure{exitCode: exitInterrupt, code: "interrupted", message: "interrupted"}).withHint("%s", resumeHint)
}

// trailingEventWait is how long to wait for events that arrive after the status
// change that they caused.
const trailingEventWait = 2 * time.Second

// pollRunEvents prints a run's events page by page. It fetches the status before
// each page, so that the pages read after a final status include the run's last
// events.
func (a *app) pollRunEvents(ctx context.Context, run string, stopWaiting bool) error {
	q := events.ReadEvents{Run: run, Whole: true}
	p := progressPrinter{app: a, run: run, lastUpdate: a.now(), hintedApprovals: map[string]bool{}}
	defer p.clearLine()
	for seen := false; ; {
		var view events.RunView
		if _, err := a.sendRequest(ctx, events.VerbGet, events.GetRun{Run: run}, &view); err != nil {
			return err
		}
		ended := view.Status == "done"
		waitingForUser := stopWaiting && view.Status == "waiting"
		switch {
		case ended && seen:
			q.Wait = 0
		case ended || waitingForUser:
			q.Wait = trailingEventWait.Milliseconds()
		default:
			q.Wait = p.update(ctx, view).Milliseconds()
		}
		before := q.After
		finished, err := a.printEventPage(ctx, &q, p.clearLine)
		if err != nil {
			return err
		}
		p.printApprovalHints(view)
		seen = seen || finished
		if q.After == before && (ended || waitingForUser) {
			return runExitStatus(view, stopWaiting)
		}
	}
}

// printEventPage prints one page of events and advances q's cursor. finished reports
// whether the page included the end of the run. beforePrint is called before any
// output.
func (a *app) printEventPage(ctx context.Context, q *events.ReadEvents, beforePrint func()) (finished bool, err error) {
	var page events.EventPage
	limit := a.timeoutPerRequest() + time.Duration(q.Wait)*time.Millisecond
	if _, err := a.sendRequestWithTimeout(ctx, limit, events.VerbEvents, *q, &page); err != nil {
		return false, err
	}
	if len(page.Events) > 0 {
		beforePrint()
	}
	for i := range page.Events {
		e := &page.Events[i]
		finished = finished || e.Type == events.RunFinished
		if err := a.printEvent(e, false); err != nil {
			return finished, err
		}
	}
	q.After = max(q.After, page.Next)
	return finished, nil
}

// printEvent prints an event as a line of JSON or text. Text output for a single run
// omits redundant events.
func (a *app) printEvent(e *events.Event, withRun bool) error {
	if a.output == "json" {
		return a.printJSONLine(e)
	}
	if !withRun && (e.Type == events.TaskQueued || e.Type == events.StateEntered) {
		return nil
	}
	_, err := fmt.Fprintln(a.stdout, a.formatEventLine(e, withRun))
	return err
}

// Intervals between progress updates. On a terminal, one line is overwritten;
// otherwise, each update is a new line.
const (
	terminalProgressInterval = time.Second
	logProgressInterval      = 30 * time.Second
)

// progressPrinter shows a run's active tasks on stderr between events.
type progressPrinter struct {
	app             *app
	run             string
	lineShown       bool // the progress line is on the terminal and must be cleared
	lastUpdate      time.Time
	hintedApprovals map[string]bool // approvals whose hint was already printed
	outputCursor    uint64
	lastOutputLine  string
}

// update prints the run's active tasks and returns how long to wait for the next
// event.
func (p *progressPrinter) update(ctx context.Context, run events.RunView) time.Duration {
	a := p.app
	working := slices.DeleteFunc(slices.Clone(run.Tasks), func(t events.TaskView) bool { return t.Status == "done" })
	live := isTerminal(a.stderr)
	if a.output == "json" || len(working) == 0 || !live && a.now().Sub(p.lastUpdate) < logProgressInterval {
		return longPollWait
	}
	p.lastUpdate = a.now()
	p.readOutput(ctx)
	text := formatProgressLine(working, cmp.Or(p.lastOutputLine, a.taskBlockedReason(run)), a.now())
	if !live {
		a.printNote("%s", text)
		return longPollWait
	}
	p.clearLine()
	if f, ok := a.stderr.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 1 {
			text = render.Truncate(text, width-1)
		}
	}
	fmt.Fprint(a.stderr, text)
	p.lineShown = true
	return terminalProgressInterval
}

// taskBlockedReason returns why a task cannot start, such as a missing worker, or
// "".
func (a *app) taskBlockedReason(run events.RunView) string {
	for _, r := range run.Waiting {
		if r.What != events.WaitApproval && r.What != events.WaitTask {
			sentences, _ := a.describeWait(r, a.now())
			return oneLine(render.Paragraph(sentences))
		}
	}
	return ""
}

// formatProgressLine returns the active tasks, their elapsed times and their latest
// output.
func formatProgressLine(working []events.TaskView, printed string, now time.Time) string {
	var parts []string
	for _, t := range working {
		how := taskStatusLabel(t.Status)
		if t.Status == "running" && t.StartedAt != nil && now.Sub(*t.StartedAt) >= time.Second {
			how = render.Duration(now.Sub(*t.StartedAt).Truncate(time.Second))
		}
		parts = append(parts, oneLine(joinWords(t.State, how)))
	}
	return "… " + joinWords(strings.Join(parts, ", "), prefixIfSet("| ", cmp.Or(printed, oneLine(working[0].Progress))))
}

// readOutput updates lastOutputLine. It reads only one page per call, because the
// line only needs to show that the task is making progress.
func (p *progressPrinter) readOutput(ctx context.Context) {
	var page events.Output
	if _, err := p.app.sendRequest(ctx, events.VerbOutput, events.ReadOutput{Run: p.run, After: p.outputCursor}, &page); err != nil {
		return // retry at the next update
	}
	p.outputCursor = max(p.outputCursor, page.Next)
	for _, c := range page.Chunks {
		if c.End {
			p.lastOutputLine = ""
		} else if text := strings.TrimSpace(c.Text); text != "" {
			p.lastOutputLine = oneLine(text[strings.LastIndexByte(text, '\n')+1:])
		}
	}
}

// clearLine erases the progress line from the terminal.
func (p *progressPrinter) clearLine() {
	if p.lineShown {
		fmt.Fprint(p.app.stderr, "\r\x1b[K")
		p.lineShown = false
	}
}

// printApprovalHints prints the approve command once for each open approval.
func (p *progressPrinter) printApprovalHints(run events.RunView) {
	if run.Status != "waiting" {
		return
	}
	for _, r := range run.Waiting {
		if key := r.State + r.Content; r.What == events.WaitApproval && !p.hintedApprovals[key] && p.app.output != "json" {
			p.hintedApprovals[key] = true
			p.clearLine()
			p.app.printNote("hint: penstock approve %s %s", run.ID, r.State)
		}
	}
}
