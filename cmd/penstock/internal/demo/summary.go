package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// showSummary verifies and prints the records, notifications and totals of the demo.
func (s *walkthrough) showSummary(ctx context.Context) {
	s.narrator.printHeading("6. The records")
	c := s.client.close()
	s.totals.requests, s.totals.failed = c.sent, c.failed
	s.verifyNoFailedRequests(c, "the client sent %d requests, %d failed", c.sent, c.failed)
	s.verifyAllRuns(ctx)
	s.showAuditTrail(ctx)
	s.showNotifications(ctx)
	s.showTotals()
	s.showNextSteps(ctx)
}

// verifyAllRuns has the engine replay and verify every run.
func (s *walkthrough) verifyAllRuns(ctx context.Context) {
	rules := 0
	for _, run := range s.runs {
		v := mustRequest[events.Verification](ctx, s.userConns["marta"], events.VerbVerify, events.GetRun{Run: run})
		if !v.OK {
			abortOnError(fmt.Errorf("run %s failed verification: %s", run, strings.Join(v.Problems, "; ")))
		}
		rules += v.Decisions
	}
	s.narrator.printStep("every run is verified from its records", "penstock audit verify "+s.totals.lastRun)
	s.verifyClaim(rules > 0, "%d runs verified: all hashes match, and %d rules replay to the same result", len(s.runs), rules)
}

// showAuditTrail prints the cause of each record of the last run, and the results of
// its gate rules.
func (s *walkthrough) showAuditTrail(ctx context.Context) {
	stored := s.fetchRecords(ctx, s.totals.lastRun)
	s.narrator.printStep(fmt.Sprintf("run %s has %d records: time, hash, cause", s.totals.lastRun, len(stored)), "penstock audit show "+s.totals.lastRun)
	var b strings.Builder
	for _, st := range stored {
		r := must(record.Decode(st.Record))
		fmt.Fprintf(&b, "%3d  %s  %.12s  %s\n", r.V, time.UnixMilli(r.T).Format(time.TimeOnly), st.Hash, describeRecordCause(r))
		for _, d := range r.Decisions {
			if strings.Contains(d.Rule, "gate") {
				fmt.Fprintf(&b, "%33s%s: %s returned %v\n", "", d.Rule, d.Source, d.Value)
			}
		}
	}
	s.narrator.printBlock(b.String())
}

func describeRecordCause(r *record.Record) string {
	what := r.In.Kind
	switch {
	case r.In.Decide != nil:
		what = r.In.Decide.Decision + ` "` + r.In.Decide.Comment + `"`
	case r.In.Attempt != nil:
		what += " " + r.In.Attempt.Task
	}
	if r.In.By != "" {
		what += " by " + r.In.By
	}
	return what
}

// showNotifications prints the notifications that the bot received.
func (s *walkthrough) showNotifications(ctx context.Context) {
	for _, run := range s.runs { // a run's final notification may still be in flight
		s.feed.await(ctx, "the notification about the end of run "+run, func(h decodedEvent) bool {
			return matchRunEvent(run, "", events.Notification)(h) && h.Outcome != ""
		})
	}
	received, _ := s.feed.matching(func(h decodedEvent) bool { return h.event.Type == events.Notification })
	s.narrator.printStep(fmt.Sprintf("the bot, a user with its own credential, received on channel %q:", received[0].Channel), "penstock events follow --type notification --all")
	ids := map[string]bool{}
	for _, h := range received {
		ids[h.event.ID] = true
		s.narrator.printBlock(h.event.Time.Local().Format(time.TimeOnly) + "  " + h.Text)
	}
	s.verifyClaim(len(ids) == len(received), "%d notifications, none twice", len(received))
}

func (s *walkthrough) showTotals() {
	row := func(name string, value any) string { return fmt.Sprintf("%-22s %8v\n", name, value) }
	s.narrator.printHeading("Summary")
	s.narrator.printBlock(row("seconds", fmt.Sprintf("%.1f", time.Since(s.start).Seconds())) +
		row("runs", len(s.runs)) +
		row("requests", s.totals.requests) +
		row("failed requests", s.totals.failed) +
		row("engine kills", s.totals.kills) +
		row("repeated transitions", s.totals.repeated))
}

// showNextSteps prints what to try next. In interactive mode, everything keeps
// running until the user presses Enter.
func (s *walkthrough) showNextSteps(ctx context.Context) {
	n, o := s.narrator, s.options
	n.printHeading("What to try next")
	n.printBlock(fmt.Sprintf("in your own repository:\n    %s init && %s server --workflows penstock", o.Command, o.Command))
	switch {
	case !o.Yes:
		n.printBlock("everything is still running; in a browser, as marta (single-use link, expires in one minute):\n    " + signInLink(ctx, s.userConns["marta"], s.lastRunPath()) +
			fmt.Sprintf("\nor in another terminal:\n    PENSTOCK_CREDENTIAL=%s %s audit show %s", s.credentialFile("marta"), o.Command, s.totals.lastRun))
		n.printRaw("\n        Press Enter to exit. ")
		s.readLine(ctx)
	case !o.Keep:
		n.printBlock(fmt.Sprintf("to see these runs in the web console:\n    %s demo --keep", o.Command))
	}
}

// lastRunPath returns the web console path of the last run.
func (s *walkthrough) lastRunPath() string {
	if len(s.runs) == 0 {
		return "/"
	}
	return "/runs/" + s.runs[len(s.runs)-1]
}

// leaveServerRunning starts a server that outlives the demo and prints how to open
// and stop it.
func (s *walkthrough) leaveServerRunning() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	s.procs.detach = true
	abortOnError(s.procs.startServer(ctx))
	conn := s.connect(ctx, s.credentialFile("marta"))
	defer conn.Close()
	as := "PENSTOCK_CREDENTIAL=" + s.credentialFile("marta") + " " + s.options.Command
	s.narrator.printBlock(fmt.Sprintf(`
the server is still running; to see the run in a browser, as marta (single-use link, expires in one minute):
    %s
for a new link:
    %s ui --print
to stop the server, whose data is in %s:
    kill %d`, signInLink(ctx, conn, s.lastRunPath()), as, s.dir, s.procs.server.Process.Pid))
}

// cleanUp stops all processes and returns runErr joined with any cleanup error. It
// keeps the directory with --keep, or after a failure that the logs may explain. The
// demo's context is already canceled when it is called.
func (s *walkthrough) cleanUp(interrupted bool, runErr error) error {
	s.narrator.setActivity("stopping the processes")
	if s.client != nil {
		s.client.close()
	}
	s.feedDone.Wait()
	for _, conn := range s.conns {
		conn.Close()
	}
	err := s.procs.close()
	s.narrator.setActivity("")
	if errors.Is(runErr, ErrQuit) {
		runErr = nil
	}
	switch {
	case s.options.Keep && runErr == nil:
		err = errors.Join(err, catchFailure(s.leaveServerRunning))
	case s.options.Keep:
	case runErr != nil && !interrupted:
		s.narrator.printStep("the data is kept in "+s.dir, "")
	default:
		err = errors.Join(err, os.RemoveAll(s.dir))
	}
	return errors.Join(runErr, err)
}
