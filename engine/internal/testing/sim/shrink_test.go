package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
)

// violatedInvariant returns the ID that identifies a failure.
func violatedInvariant(err error) string {
	if err == nil {
		return ""
	}
	id, _, _ := strings.Cut(err.Error(), ",")
	return id
}

// shrink minimizes a failing plan while it still fails in the same way: first the
// actions, then the workers and engines. fails runs a plan.
func shrink(p plan, fails func(plan) bool, deadline time.Time) plan {
	p.actions = ddmin(p.actions, func(deeds []action) bool {
		q := p
		q.actions = deeds
		return time.Now().Before(deadline) && fails(q)
	})
	for _, less := range []func(*plan){func(p *plan) { p.workers-- }, func(p *plan) { p.engines-- }} {
		for q := p; time.Now().Before(deadline); p = q {
			if less(&q); q.workers < 1 || q.engines < 1 || !fails(q) {
				break
			}
		}
	}
	return p
}

// ddmin removes as many actions as possible by delta debugging: first halves, then
// smaller chunks, and finally single actions.
func ddmin(actions []action, fails func([]action) bool) []action {
	for n := 2; len(actions) > 0; {
		size := (len(actions) + n - 1) / n
		less := false
		for at := 0; at < len(actions); at += size {
			rest := slices.Concat(actions[:at], actions[min(at+size, len(actions)):])
			if fails(rest) {
				actions, less = rest, true
				break
			}
		}
		switch {
		case less:
			n = max(n-1, 2)
		case size == 1:
			return actions
		default:
			n = min(2*n, len(actions))
		}
	}
	return actions
}

// script formats a plan for a failure report.
func (p plan) script() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: %d engines, %d workers, sync %s\n", p.seed, p.engines, p.workers, p.sync)
	for _, d := range p.actions {
		fmt.Fprintf(&b, "  %v\n", d)
	}
	return b.String()
}

// shrinkAndReport describes a failure: the violated invariant, the seed, the
// shortest script that still fails, and the end of its log.
func shrinkAndReport(t *testing.T, p plan, cats *catalogs, o simResult) (text string, small plan) {
	t.Helper()
	last := o
	small = shrink(p, func(q plan) bool {
		again := simulate(t, q, cats)
		if violatedInvariant(again.err) != violatedInvariant(o.err) {
			return false
		}
		last = again
		return true
	}, time.Now().Add(shrinkTimeout))
	return fmt.Sprintf("seed %d: %v\nthe shortest script that still fails (run it again with PENSTOCK_SIM_FROM=%d PENSTOCK_SIM_SEEDS=1):\n%s%v\nthe end of it:\n%s",
		p.seed, o.err, p.seed, small.script(), last.err, strings.Join(last.log[max(0, len(last.log)-40):], "\n")), small
}

// shrinkTimeout limits the time spent minimizing a failure.
const shrinkTimeout = 60 * time.Second

// optimisticJournal treats a write with an unknown outcome as stored.
type optimisticJournal struct{ journal.Journal }

func (b optimisticJournal) Append(vp int, subject string, data []byte, done func(uint64, error)) {
	b.Journal.Append(vp, subject, data, func(seq uint64, err error) {
		if errors.Is(err, journal.ErrUnknown) {
			seq, err = 1, nil
		}
		done(seq, err)
	})
}

// A bug that appears only when a message is lost must be reported with its seed and
// a minimal script.
func TestReport_IncludesSeedAndShortScript(t *testing.T) {
	skipUnlessLong(t)
	if raceEnabled {
		t.Skip("a script is made shorter by running it again, and under the race detector no run is like another")
	}
	cats := newCatalogs(t)
	for seed := uint64(1); seed < 20; seed++ {
		p := generatePlan(seed)
		p.faultDuration = 30 * time.Second
		p.wrapJournal = func(j journal.Journal) journal.Journal { return optimisticJournal{j} }
		p.actions = slices.DeleteFunc(p.actions, func(d action) bool { return d.offset() > p.faultDuration || d.isFault() })
		for i := range 4 {
			p.actions = append(p.actions, action{atMillis: 8000 + 2000*i, kind: "message lost", actor: "e1"}, action{atMillis: 9000 + 2000*i, kind: "slow", actor: "e1", param: 100})
		}
		slices.SortStableFunc(p.actions, func(a, b action) int { return a.atMillis - b.atMillis })
		o := simulate(t, p, cats)
		if o.err == nil {
			continue
		}
		told, small := shrinkAndReport(t, p, cats, o)
		again := simulate(t, small, cats)
		switch {
		case violatedInvariant(again.err) != violatedInvariant(o.err):
			t.Errorf("the script does not fail again: %v", again.err)
		case !slices.ContainsFunc(small.actions, func(d action) bool { return d.kind == "message lost" }), len(small.actions) > 4, len(small.actions) >= len(p.actions):
			t.Errorf("of %d deeds, %d are left", len(p.actions), len(small.actions))
		}
		for _, word := range []string{fmt.Sprintf("PENSTOCK_SIM_FROM=%d ", seed), small.script(), again.err.Error()} {
			if !strings.Contains(told, word) {
				t.Errorf("it is not told: %s", word)
			}
		}
		t.Log(told)
		return
	}
	t.Error("the bug does not show")
}

func TestShrink_FindsMinimalPlan(t *testing.T) {
	var p plan
	p.engines, p.workers = 3, 3
	for i := range 40 {
		p.actions = append(p.actions, action{atMillis: i, kind: "crash", param: i})
	}
	runs := 0
	got := shrink(p, func(q plan) bool {
		runs++
		has := func(n int) bool { return slices.ContainsFunc(q.actions, func(d action) bool { return d.param == n }) }
		return has(7) && has(31) && q.engines >= 2
	}, time.Now().Add(time.Hour))
	if len(got.actions) != 2 || got.actions[0].param != 7 || got.actions[1].param != 31 || got.engines != 2 || got.workers != 1 {
		t.Errorf("after %d runs: %s", runs, got.script())
	}
}
