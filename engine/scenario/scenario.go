// Package scenario runs scenarios: tests of a workflow that use the real engine core
// in virtual time.
//
//	Play(definitions, scenario) → result
//
// Like the core, the package is pure: it uses no clock, I/O, goroutines or
// randomness. Virtual time jumps from one event to the next, so a day of waiting
// takes microseconds, and a scenario always has the same result.
//
// # Simulation
//
// A simulation contains one run, its child runs, and the environments, concurrency
// keys and events that they use. Each is the engine's real aggregate (packages run
// and env) and receives the inputs that the engine would give it. This package knows
// nothing about what states do. It responds to the tasks that the core publishes,
// delivers and answers its messages immediately, and fires its timers at their
// deadlines.
//
// The clock starts at spec.start, and all times in a scenario are relative to that.
// Simultaneous things happen in this order: worker reports, events, user actions and
// holds, and deadlines. Within each group, they happen in the order listed.
//
// # Workers
//
// A worker is always available and takes each task immediately. Its results are
// listed in spec.tasks under the task's path: "build", "verify.test" for a branch,
// "rollout.eu" for a member, "undo.production" or "finally.1". In a child run, the
// path is that of the parent's waiting state, a dot, and the path within the child.
// The results for a path are used in order, one for each attempt or status query.
// Each is repeated as often as its times field says, and the last one repeats
// indefinitely.
//
//   - A task without a listed result succeeds immediately.
//   - Outputs that a successful result omits get placeholder values: the input of
//     the same name if there is one, or else "path.name" for a string and 0,
//     false, or an empty list or map for other types. Optional outputs stay unset.
//     A deployment reports the previously deployed artifact, and a sample's
//     baseline equals its value. An output set to null is absent.
//   - A sample for a comparison has total requests (default 1,000) for each version.
//     Unless it lists counts, value and baseline are the error rates or latencies.
//   - after is the task's duration. A task that would exceed its timeout times out
//     at the timeout, as with timesOut.
//   - With neverStarts, no worker takes the task. With workerLost, a worker takes
//     it and stops responding, and the engine determines when that is detected.
//   - A worker that is told to stop does so immediately. A deployment that is
//     stopped or times out is rolled back, as real workers guarantee.
//   - Notifications are always delivered.
//
// The first worker report to a run includes facts.authors and facts.attestations, if
// they are set. Before that, or without them, the authors of the change are unknown.
// An author who is not in Roles is treated as a user anyway.
//
// # Users and events
//
// A user decides on the content that is pending at that time. An action is expected
// to be accepted unless it has expect: refused. As in the engine, a rejected action
// does not affect the run.
//
// facts.requestedBy starts the run and needs the permission to do so. If it is empty
// or "event:<source>", an event starts the run. If trigger is set, it is the
// starting event, and the workflow's triggers decide whether it starts a run.
//
// # Termination
//
// A simulation ends when its run has finished and nothing is in progress, or when
// nothing more can happen. In the second case, the result says what the run is
// waiting for. It also ends after 1,000 consecutive deadlines without progress, as
// happens with reminders for an approval that never expires.
//
// Omitted expectations match anything. Times given in whole seconds are compared to
// the nearest second.
package scenario

import (
	"errors"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Limits of a simulation.
const (
	maxInputs        = 20_000 // inputs to all aggregates
	maxIdleDeadlines = 1_000  // consecutive deadlines without progress
	maxRuns          = 1_000
)

// defaultStartTime is a Monday morning, used if a scenario does not set spec.start.
var defaultStartTime = time.Date(2026, 1, 5, 9, 0, 0, 0, time.UTC)

// Result is the outcome of simulating a scenario.
type Result struct {
	Scenario *workflows.Scenario
	Failures []Failure // unmet expectations; empty if the scenario passed
	Story    []Moment

	Path     []string // states that the run entered
	Outcome  string   // empty if the run has not finished
	At       string   // the current or final state
	Took     time.Duration
	Outputs  record.Values
	Waiting  []events.WaitReason // what an unfinished run is waiting for
	Effects  []Effect
	Notified map[string]int // number of notifications per channel

	trace executionTrace
	sim   *simulation
}

// Passed reports whether all expectations were met.
func (r *Result) Passed() bool { return len(r.Failures) == 0 }

// Failure is an expectation that was not met. Want and Got are the lines to compare.
type Failure struct {
	Pos  workflows.Pos
	Text string
	Want []string
	Got  []string
}

// Moment is an entry in the timeline of a simulation.
type Moment struct {
	At    time.Duration // relative to the start
	Run   string        // path of a child run; empty for the main run
	Event record.Emitted
	Text  string // describes something that has no event, such as a lost worker
}

// Effect is a task attempt that a worker started.
type Effect struct {
	Task string // the task's path
	Kind string
	At   time.Duration // relative to the start
	With map[string]any
}

// Play simulates a scenario with the definitions in a catalog and checks its
// expectations.
func Play(c *workflows.Catalog, s *workflows.Scenario) *Result { return PlayUntil(c, s, -1) }

// PlayUntil simulates a scenario up to a time after its start, without checking
// spec.expect. If until is negative, it is the same as Play.
func PlayUntil(c *workflows.Catalog, s *workflows.Scenario, until time.Duration) *Result {
	w := newSimulation(c, s)
	w.until = until
	if w.startRun() {
		w.runToCompletion()
	}
	r := w.buildResult()
	if until < 0 {
		w.checkExpectations(r)
	}
	return r
}

// Evaluate evaluates an expression against the run's state at the end of the
// simulation. It returns an error if the run did not start.
func (r *Result) Evaluate(p workflows.Program, environment string) (events.Evaluation, error) {
	a := r.sim.mainRun()
	if a.runState() == nil {
		return events.Evaluation{}, errors.New("the run did not start: " + r.sim.startError)
	}
	s := run.WithLiveVersions(a.runState(), p, func(name string) record.Values { return r.sim.environment(name).Scope() })
	return run.Evaluation(run.Inspect(a.defs, s, p, environment, r.sim.now)), nil
}
