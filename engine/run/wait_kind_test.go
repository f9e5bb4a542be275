package run_test

import (
	"slices"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// compatibleWaitReasons maps each result of Spends to the wait reasons that are
// consistent with it.
var compatibleWaitReasons = map[string][]string{
	"task":     {"task", "timer", "analysis", "undo", "child"},
	"approval": {"approval", "people"},
	"rule":     {"rule", "approval"}, // while an approval rule blocks the request for approval
	"window":   {"window", "environment", "held"},
	"timer":    {"timer", "event"}, // waiting for an event with a timeout counts as a timer
}

// checkSpendsMatchesWhy checks that Spends is consistent with the run's wait
// reasons. It runs in every transcript.
func checkSpendsMatchesWhy(w *runFixture) {
	w.t.Helper()
	if w.state == nil {
		return
	}
	what, environment := w.state.Spends()
	if w.state.Phase != "running" {
		if what != "" {
			w.t.Errorf("an ended run spends time on %s", what)
		}
		return
	}
	fits := compatibleWaitReasons[what]
	if fits == nil {
		fits = []string{what}
	}
	why := w.waitReasons()
	if !slices.ContainsFunc(why, func(r events.WaitReason) bool { return slices.Contains(fits, r.What) }) {
		w.t.Errorf("it spends its time on %s %s, and waits for %+v", what, environment, why)
	}
}

func TestWhy_TranscriptsCoverEveryKindAndCode(t *testing.T) {
	kinds, codes := map[string]bool{}, map[string]bool{}
	forEachTranscript(t, func(t *testing.T, ar *txtar.Archive) {
		p := newScriptPlayer(t, ar)
		p.afterCommand = func() {
			if p.state == nil {
				return
			}
			for _, r := range p.waitReasons() {
				kinds[r.What], codes[r.Code] = true, true
			}
		}
		p.onTransition = func(record.Input, run.Transition) { p.afterCommand() } // check after every transition, because some waits begin and end within one command
		p.play()
	})
	if got, want := sortedKeys(kinds), slices.Sorted(slices.Values(events.WaitKinds())); !slices.Equal(got, want) {
		t.Errorf("Why returned the kinds\n%q, want\n%q", got, want)
	}
	// Only the service sets WaitCodeUntrustedKey. The tests below cover
	// WaitCodeStarting and WaitCodeRechecking.
	for _, code := range []string{
		events.WaitCodeBlocked, events.WaitCodeStopping, events.WaitCodeUndefined,
		events.WaitCodeCannotStart, events.WaitCodeEventError, events.WaitCodeTransitionError, events.WaitCodeInvariant,
		events.WaitCodeFlagOff, events.WaitCodeStepDelayed, events.WaitCodeCleared,
		events.WaitCodeRecovering, events.WaitCodeFlagUpdate, events.WaitCodeFlagRestore, events.WaitCodeRetry, events.WaitCodeWave,
	} {
		if !codes[code] {
			t.Errorf("Why never returned the code %s", code)
		}
	}
}

func expectSingleWait(t *testing.T, p *scriptPlayer, kind, code string) {
	t.Helper()
	if why := p.waitReasons(); len(why) != 1 || why[0].What != kind || why[0].Code != code {
		t.Errorf("got %+v, want one wait of kind %s with code %s", why, kind, code)
	}
}

func TestWhy_PostponedTaskIsStarting(t *testing.T) {
	p := playLines(t, `apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: build
  states:
    build: {task: compile, retry: {attempts: 2}, next: done, onFail: done}
    done: {final: succeeded}
`, "start by=marta", "take build w1", "lost build")
	expectSingleWait(t, p, events.WaitTimer, events.WaitCodeRetry)
	p.state.Tasks[0].Error = nil // simulate a task that was postponed because it did not fit in the record
	expectSingleWait(t, p, events.WaitTimer, events.WaitCodeStarting)
}

func TestWhy_PendingProofIsRechecking(t *testing.T) {
	ar, err := txtar.ParseFile("testdata/promotion-requires-earlier-success.txtar")
	if err != nil {
		t.Fatal(err)
	}
	p := playLines(t, archiveFile(ar, "workflow.yaml"), "start by=marta")
	expectSingleWait(t, p, events.WaitPromotion, "")
	p.state.Rechecks = map[string][]string{"shop": sortedKeys(p.state.Proofs)}
	expectSingleWait(t, p, events.WaitPromotion, events.WaitCodeRechecking)
}
