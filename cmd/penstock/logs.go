package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) logsCommand() *cobra.Command {
	var follow bool
	environment := ""
	cmd := &cobra.Command{
		Use:   "logs RUN [STATE]",
		Short: "Show the output of a run's tasks or of a deployed application",
		Long: `Shows the output of all tasks of a run, with each line prefixed by its state, or
the output of one state or branch (verify, verify.test). --follow continues
until the run ends.

--environment shows the latest output of the deployed application, as read by
the worker on its host.`,
		Example: `  penstock logs k3f9
  penstock logs k3f9 build
  penstock logs k3f9 verify.test --follow
  penstock logs --environment production -f
  penstock logs k3f9 -o json | jq -r 'select(.stream == "stderr") | .text'`,
		Args: func(cmd *cobra.Command, arg []string) error {
			if environment == "" {
				return expectArgs("RUN", "[STATE]")(cmd, arg)
			}
			return expectArgs()(cmd, arg)
		},
		ValidArgsFunction: a.completeArgs(completeRuns, completeStates),
		RunE: func(cmd *cobra.Command, arg []string) error {
			ctx, cancel := a.withFollowTimeout(cmd.Context())
			defer cancel()
			var err error
			if environment != "" {
				err = a.printApplicationLogs(ctx, environment, follow)
			} else {
				err = a.printTaskLogs(ctx, events.ReadOutput{Run: arg[0], State: strings.Join(arg[1:], "")}, follow)
			}
			if f, ok := context.Cause(ctx).(*failure); ok && err != nil {
				return f // the --timeout deadline has passed
			}
			return err
		},
	}
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "continue until the run ends; with --environment, until you stop it")
	cmd.Flags().StringVar(&environment, "environment", "", "show the output of the application in the environment `NAME`")
	_ = cmd.RegisterFlagCompletionFunc("environment", a.completeFlag(completeEnvironments))
	return cmd
}

// outageTimer tracks how long the server has been unresponsive while following
// output.
type outageTimer struct{ since time.Time }

// shouldRetry reports whether err is a timeout and the outage is still short enough
// to keep trying.
func (s *outageTimer) shouldRetry(err error) bool {
	const maxOutage = 5 * time.Minute
	if s.since.IsZero() {
		s.since = time.Now()
	}
	f, ok := errors.AsType[*failure](err)
	return ok && f.exitCode == exitTimeout && time.Since(s.since) < maxOutage
}

// printTaskLogs prints the available task output. With follow, it continues until
// the run ends.
func (a *app) printTaskLogs(ctx context.Context, q events.ReadOutput, follow bool) error {
	p := logPrinter{app: a, requestedState: q.State, partialLines: map[string]string{}, attempts: map[string]bool{}}
	defer p.flush("")
	printed := false
	var outage outageTimer
	for {
		if q.Wait = 0; follow {
			q.Wait = longPollWait.Milliseconds()
		}
		var page events.Output
		limit := a.timeoutPerRequest() + time.Duration(q.Wait)*time.Millisecond
		if _, err := a.sendRequestWithTimeout(ctx, limit, events.VerbOutput, q, &page); err != nil {
			if !follow || ctx.Err() != nil || !outage.shouldRetry(err) {
				return err
			}
			continue
		}
		outage = outageTimer{}
		for _, c := range page.Chunks {
			printed = true
			if err := p.printChunk(c); err != nil {
				return err
			}
		}
		q.After = max(q.After, page.Next)
		if len(page.Chunks) == 0 && (page.Done || !follow) {
			if printed {
				return nil
			}
			if err := a.checkStateVisited(ctx, q); err != nil {
				return err
			}
			if page.RemovedAfter > 0 {
				a.printNote("no output%s: task output is deleted after %d days", prefixIfSet(" for ", q.State), page.RemovedAfter)
				return nil
			}
			a.printNote("no output%s", prefixIfSet(" for ", q.State))
			return nil
		}
	}
}

// printApplicationLogs prints the output of the application in an environment. With
// follow, it keeps printing new output.
func (a *app) printApplicationLogs(ctx context.Context, environment string, follow bool) error {
	p := logPrinter{app: a, requestedState: environment, partialLines: map[string]string{}}
	defer p.flush("")
	q := events.ReadDeployed{Environment: environment}
	for {
		var page events.DeployedOutput
		limit := a.timeoutPerRequest() + time.Duration(q.Wait)*time.Millisecond
		if _, err := a.sendRequestWithTimeout(ctx, limit, events.VerbEnvOutput, q, &page); err != nil {
			return err
		}
		for _, c := range page.Chunks {
			if err := p.printChunk(events.OutputChunk{State: environment, Task: c.Instance, Chunk: events.Chunk{Text: c.Text}}); err != nil {
				return err
			}
		}
		if !follow {
			if len(page.Chunks) == 0 && q.After == "" {
				a.printNote("%s has no output", oneLine(environment))
			}
			if len(page.Chunks) == 0 {
				return nil
			}
		} else {
			q.Wait = longPollWait.Milliseconds()
		}
		q.After = page.Next
	}
}

// checkStateVisited returns a not-found failure if the run has not entered the
// requested state.
func (a *app) checkStateVisited(ctx context.Context, q events.ReadOutput) error {
	if q.State == "" {
		return nil
	}
	var run events.RunView
	if _, err := a.sendRequest(ctx, events.VerbGet, events.GetRun{Run: q.Run}, &run); err != nil {
		return err
	}
	state, _, _ := strings.Cut(q.State, ".")
	var visited []string
	for _, step := range run.Path {
		if step.State == state {
			return nil
		}
		if !slices.Contains(visited, step.State) {
			visited = append(visited, step.State)
		}
	}
	if slices.ContainsFunc(run.Tasks, func(t events.TaskView) bool { return t.State == q.State }) {
		return nil
	}
	return &failure{exitCode: exitNotFound, code: events.CodeNotFound,
		message: fmt.Sprintf("run %s has not entered state %q; visited states: %s", run.ID, q.State, strings.Join(visited, ", "))}
}

// logPrinter assembles output chunks, which may end mid-line, into whole lines, so
// that the output of parallel tasks is not interleaved.
type logPrinter struct {
	app            *app
	requestedState string            // its lines are printed without a prefix
	partialLines   map[string]string // unterminated line of each task stream
	streamOrder    []string
	// attempts records the states and tasks that have produced output, to detect a new
	// attempt. It is nil for application output.
	attempts map[string]bool
}

func (p *logPrinter) printChunk(c events.OutputChunk) error {
	if p.app.output == "json" {
		return p.app.printJSONLine(c)
	}
	if task := c.State + "\x00" + c.Task; p.attempts != nil && !p.attempts[task] {
		if p.attempts[c.State] && c.Reconnected {
			p.printLine(c.State, "--- reconnecting to the same attempt ---")
		} else if p.attempts[c.State] {
			p.printLine(c.State, "--- next attempt ---")
		}
		p.attempts[c.State], p.attempts[task] = true, true
	}
	key := c.State + "\x00" + c.Task + "\x00" + c.Stream
	text := p.partialLines[key] + c.Text
	for {
		line, rest, ended := strings.Cut(text, "\n")
		if !ended {
			break
		}
		p.printLine(c.State, line)
		text = rest
	}
	if _, known := p.partialLines[key]; !known {
		p.streamOrder = append(p.streamOrder, key)
	}
	p.partialLines[key] = text
	if c.End {
		p.flush(c.State + "\x00" + c.Task + "\x00")
	}
	if c.Truncated {
		p.printLine(c.State, "(output truncated: size limit exceeded)")
	}
	return nil
}

// flush prints the unterminated lines of a task, or of all tasks if task is "".
func (p *logPrinter) flush(task string) {
	p.streamOrder = slices.DeleteFunc(p.streamOrder, func(key string) bool {
		if !strings.HasPrefix(key, task) {
			return false
		}
		if text := p.partialLines[key]; text != "" {
			state, _, _ := strings.Cut(key, "\x00")
			p.printLine(state, text)
		}
		delete(p.partialLines, key)
		return true
	})
}

func (p *logPrinter) printLine(state, text string) {
	text = strings.TrimSuffix(text, "\r")
	if isTerminal(p.app.stdout) {
		text = stripControlChars(applyCarriageReturns(text)) // task output must not control the terminal
	}
	if state != p.requestedState {
		text = oneLine(state) + " | " + text
	}
	fmt.Fprintln(p.app.stdout, text)
}
