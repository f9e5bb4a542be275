package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// runInteractive runs a command line as if on a terminal. At each prompt, it types
// the given text, after simulating Ctrl-C if ctrlC is set.
func runInteractive(t *testing.T, typed string, ctrlC bool, args ...string) cliResult {
	t.Helper()
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	in, keyboard := io.Pipe()
	defer keyboard.Close()
	var out bytes.Buffer
	asked := &promptWatcher{fn: func() {
		if ctrlC {
			cancel(signalError{os.Interrupt})
		}
		go func() { _, _ = io.WriteString(keyboard, typed) }()
	}}
	a := newApp(in, &out, asked)
	a.now, a.interactive = func() time.Time { return now }, true
	code := a.execute(ctx, args)
	return cliResult{code, out.String(), asked.String()}
}

// promptWatcher calls fn whenever a prompt is written to it.
type promptWatcher struct {
	bytes.Buffer
	fn func()
}

func (p *promptWatcher) Write(b []byte) (int, error) {
	n, err := p.Buffer.Write(b)
	if bytes.HasSuffix(b, []byte("] ")) {
		p.fn()
	}
	return n, err
}

func TestPrompt_CtrlCSendsNothing(t *testing.T) {
	f := newFakeWithWaitingRun(t)
	f.stubResults(events.VerbWhy, whyPendingApproval())
	f.stubResults(events.VerbApply, events.Applied{Definitions: []events.Definition{{Kind: "Workflow", Name: "w", Change: "removed"}}})
	f.stubResults(events.VerbDecide, nil)
	t.Chdir(t.TempDir())
	if err := os.WriteFile("w.yaml", []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"approve", "k3f9"}, {"reject", "k3f9"}, {"apply", "-f", "w.yaml", "--prune"}} {
		got := runInteractive(t, "y\n", true, args...)
		if got.code != exitInterrupt || !strings.Contains(got.stderr, "interrupted\nhint: nothing was ") {
			t.Errorf("%q: exit %d\n%s", args, got.code, got.stderr)
		}
	}
	if n := len(f.requests[events.VerbDecide]); n > 0 {
		t.Errorf("%d decisions were sent", n)
	}
	if n := len(f.requests[events.VerbApply]); n != 1 { // only the dry run may be sent
		t.Errorf("%d requests to apply were sent", n)
	}
	if got := runInteractive(t, "y\n", false, "approve", "k3f9"); got.code != exitOK || len(f.requests[events.VerbDecide]) != 1 {
		t.Errorf("y: exit %d\n%s", got.code, got.stderr)
	}
	if got := runInteractive(t, "\n", false, "approve", "k3f9"); got.code != exitFailed || len(f.requests[events.VerbDecide]) != 1 {
		t.Errorf("no answer: exit %d\n%s", got.code, got.stderr)
	}
}

func TestApprove_WithoutRunSelectsPendingRun(t *testing.T) {
	f := newFakeWithWaitingRun(t)
	other := waitingRun()
	other.ID = "other"
	waits, you := map[string][]string{runID: {"marta"}, "other": {"li"}}, ""
	f.stubResults(events.VerbList, events.RunList{Next: other.ID}, events.RunList{Runs: []events.RunView{other, waitingRun()}}) // the first page is empty but has a cursor
	f.handle(events.VerbWhy, func(p json.RawMessage) events.Answer {
		why := whyPendingApproval()
		why.You = you
		for id, can := range waits {
			if strings.Contains(string(p), id) {
				why.Run.ID, why.Waiting[0].Can = id, can
			}
		}
		return appliedAnswer(t, why)
	})
	f.stubResults(events.VerbDecide, nil)
	if got := runCLI(t, "approve"); got.code != exitOK || lastRequest[events.Decide](f, events.VerbDecide).Run != runID {
		t.Errorf("the only one: exit %d\n%s", got.code, got.stderr)
	}
	waits["other"] = []string{"marta"}
	if got := runCLI(t, "reject"); got.code != exitUsage || !strings.Contains(got.stderr, "2 approvals are waiting for marta; specify a run") {
		t.Errorf("several: exit %d\n%s", got.code, got.stderr)
	}
	if got := runInteractive(t, "1\n", false, "reject", "--yes"); got.code != exitOK || lastRequest[events.Decide](f, events.VerbDecide).Run != "other" {
		t.Errorf("the first of two: exit %d\n%s", got.code, got.stderr)
	}
	waits[runID], waits["other"] = []string{"li"}, []string{"li"}
	if got := runCLI(t, "approve"); got.code != exitNotFound || !strings.Contains(got.stderr, "no approvals are waiting for marta") {
		t.Errorf("none: exit %d\n%s", got.code, got.stderr)
	}
	you = "li" // the server now maps the credential named marta to the user li
	waits["other"] = []string{"ana"}
	if got := runCLI(t, "approve"); got.code != exitOK || lastRequest[events.Decide](f, events.VerbDecide).Run != runID {
		t.Errorf("by the name of the user: exit %d\n%s", got.code, got.stderr)
	}
}
