package run

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestTruncateWaitReasons(t *testing.T) {
	parts := make([]events.EvaluationPart, 50)
	for i := range parts {
		parts[i] = events.EvaluationPart{Source: strings.Repeat("x", 100), Depth: 1}
	}
	rule := events.RuleReason{Name: "four eyes", Source: strings.Repeat("y", 200), Missing: "somebody", Parts: parts}
	reason := func(rules, cannot int) events.WaitReason {
		r := events.WaitReason{State: "approve", What: "approval", Summary: "waits", Can: []string{"li"}}
		for range rules {
			r.Rules = append(r.Rules, rule)
		}
		for range cannot {
			r.Cannot = append(r.Cannot, strings.Repeat("z", 100))
		}
		return r
	}
	many := make([]events.WaitReason, 300)
	for i := range many {
		many[i] = reason(0, 0)
	}
	for _, c := range []struct {
		name                           string
		in                             []events.WaitReason
		reasons, rules, parts, cannots int
	}{
		{"what fits is whole", []events.WaitReason{reason(1, 2)}, 1, 1, 50, 2},
		{"first the parts go", []events.WaitReason{reason(5, 2)}, 1, 5, 0, 2},
		{"then the rules", []events.WaitReason{reason(50, 2)}, 1, 0, 0, 2},
		{"then who cannot", []events.WaitReason{reason(50, 200)}, 1, 0, 0, 0},
		{"then whole reasons", many, 100, 0, 0, 0},
	} {
		got := truncateWaitReasons(c.in)
		p, err := json.Marshal(got)
		if err != nil || len(p) > maxWaitReasonBytes {
			t.Errorf("%s: %d bytes, %v", c.name, len(p), err)
		}
		if len(got) < min(c.reasons, 50) || len(got[0].Rules) != c.rules || len(got[0].Cannot) != c.cannots {
			t.Errorf("%s: %d reasons, the first with %d rules and %d who cannot", c.name, len(got), len(got[0].Rules), len(got[0].Cannot))
			continue
		}
		if c.rules > 0 && len(got[0].Rules[0].Parts) != c.parts {
			t.Errorf("%s: %d parts", c.name, len(got[0].Rules[0].Parts))
		}
		if len(c.in[0].Rules) > 0 && len(c.in[0].Rules[0].Parts) != 50 {
			t.Errorf("%s: what was given was changed", c.name)
		}
	}
}

func TestExplain_ListsUndeliveredNotifications(t *testing.T) {
	hour := time.Hour.Milliseconds()
	note := &Note{Channel: "releases"}
	s := &State{Untold: []Untold{{Channel: "audit", Reason: "it answered 400", At: hour}}, Tasks: []*Task{
		{Detached: true, Note: note, Status: taskBackoff, RetryAt: 3 * hour, Error: &events.TaskError{Message: "no route"}},
		{Detached: true, Note: note, Status: taskQueued, QueuedAt: hour},
		{Detached: true, Note: note, Status: taskQueued, QueuedAt: 2*hour - 1},
	}}
	want := []string{
		"A notification to releases failed and will be retried at Jan 1, 1970 03:00 UTC: no route",
		"A notification to releases has been waiting for a notify worker since Jan 1, 1970 01:00 UTC",
		"Gave up on a notification to audit at Jan 1, 1970 01:00 UTC: it answered 400",
	}
	if got := s.undeliveredNotifications(2 * hour); !slices.Equal(got, want) {
		t.Errorf("undelivered notifications:\n%s", strings.Join(got, "\n"))
	}
	if !s.Summary().Untold {
		t.Error("the summary does not say it")
	}
	s.Path = []Visited{{State: "build", Outcome: events.Failed, Error: &events.TaskError{Message: "no compiler\ntrace"}}}
	s.Phase, s.Outcome, s.At = phaseDone, events.Failed, "stopped"
	if why := Explain(Definitions{}, s, 1, 2*hour); why.Short != "Failed in build: no compiler" || len(why.Run.Untold) != 3 {
		t.Errorf("why says %q and %q", why.Short, why.Run.Untold)
	}
}

func TestStartWorkerCommands(t *testing.T) {
	for _, c := range []struct{ kind, pool, want string }{
		{"build", events.DefaultPool, "penstock worker --kinds build"},
		{"gopher", events.DefaultPool, "penstock worker exec --kind gopher -- PROGRAM"},
		{"build", "mac", "penstock auth worker add NAME --pool mac --out worker.json; penstock worker --kinds build --credential worker.json"},
	} {
		if got := strings.Join(startWorkerCommands(c.kind, c.pool, false), "; "); got != c.want {
			t.Errorf("%s in pool %s: %s", c.kind, c.pool, got)
		}
	}
}
