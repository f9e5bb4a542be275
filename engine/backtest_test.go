package engine

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/backtest"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const backtestKindYAML = `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: audit}
spec:
  runs: repeatable
  inputs: {mode: string}
  outputs: {high: int, report: string, licenses: 'int?'}`

// backtestRules are the parts of the test definitions that a backtest changes.
type backtestRules struct{ gate, approval, production, more string }

// documents returns definitions whose runs find as many problems as their input mode is long.
func (r backtestRules) documents() []string {
	docs := []string{backtestKindYAML, environmentDoc("staging"), environmentDoc("production", r.production), workflowDoc("release", "",
		"verify: {parallel: {audit: {task: audit, with: {mode: '${{ inputs.mode }}'}}}, gate: [{name: findings, require: '"+cmp.Or(r.gate, "audit.high < 3")+"'}], next: staging, onFail: stopped}",
		deployState("staging", "approve"),
		"approve: {approval: {environments: [production], "+cmp.Or(r.approval, "quorum: [{role: managers, count: 1}], exclude: [starter]")+"}, next: production, onFail: stopped}",
		deployState("production", "done"))}
	if r.more != "" {
		docs = append(docs, r.more)
	}
	return docs
}

func policyDoc(name, expression string) string {
	return fmt.Sprintf("apiVersion: penstock/v1\nkind: Policy\nmetadata: {name: %s}\nspec:\n  environments: [production]\n  require: [{name: %[1]s, expression: '%s'}]", name, expression)
}

func newBacktestHarness(t testing.TB, rules backtestRules) *deployHarness {
	s := newDeployHarness(t, rules.documents()...)
	s.overrideResult = func(task *events.Task) *events.Result {
		if task.Kind != "audit" {
			return nil
		}
		high := len(task.With["mode"].(string))
		return &events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"high": high, "report": strings.Repeat(fmt.Sprint(high), 2000)}} // large enough to be pruned
	}
	return s
}

func backtestRequest(documents ...string) events.Backtest {
	return events.Backtest{Files: []events.SourceFile{{Name: "definitions.yaml", Content: strings.Join(documents, "\n---\n")}}}
}

// backtest requests all pages, and returns their sum.
func (s *deployHarness) backtest(user string, req events.Backtest) (all events.BacktestPage) {
	s.t.Helper()
	for more := true; more; more = req.Cursor != "" {
		var page events.BacktestPage
		s.mustSucceed(user, events.VerbBacktest, req, &page)
		all.Tested, all.Hidden, req.Cursor = all.Tested+page.Tested, all.Hidden+page.Hidden, page.Next
		all.Differences, all.Untested, all.Kept = append(all.Differences, page.Differences...), append(all.Untested, page.Untested...), append(all.Kept, page.Kept...)
	}
	return all
}

// playedRun is what people and workers do for one run.
type playedRun struct {
	starter string
	high    int
	votes   [][2]string // user and decision
}

// play performs a run. It returns its ID, the number of checks that it passed, and the
// votes that were submitted while its approval was open.
func (s *deployHarness) play(n int, p playedRun) (id string, passed int, submitted [][2]string) {
	var view events.RunView
	s.mustSucceed(p.starter, events.VerbStart, events.StartRun{ID: s.nextRequestID(), Workflow: "release",
		Inputs: map[string]any{"commit": s.commitOf(fmt.Sprint("v", n)), "mode": strings.Repeat("x", p.high)}}, &view)
	for _, vote := range p.votes {
		if open := s.runState(view.ID).Open; open != nil {
			s.tryRequest(vote[0], events.VerbDecide, events.Decide{ID: s.nextRequestID(), Run: view.ID, Decision: vote[1], Content: open.Content}, nil)
			s.runUntilIdle()
			submitted = append(submitted, vote)
		}
	}
	st := s.runState(view.ID)
	if !st.Done() && n%2 == 0 { // the others keep waiting
		s.mustSucceed("ana", events.VerbCancel, events.CancelRun{ID: s.nextRequestID(), Run: view.ID}, nil)
	}
	return view.ID, st.Visits["staging"] + st.Visits["production"] + st.Visits["done"], submitted
}

// The backtest must predict what happens when the same runs are really repeated under
// the changed definitions.
func TestBacktest_AgreesWithRealRuns(t *testing.T) {
	t.Parallel()
	base := backtestRules{approval: "quorum: [{role: managers, count: 2}], exclude: [starter]"}
	s, random := newBacktestHarness(t, base), rand.New(rand.NewPCG(33, 7))
	plays, ids, passed := make([]playedRun, 16), make([]string, 16), make([]int, 16)
	for i := range plays {
		p := &plays[i]
		p.starter, p.high = []string{"dev", "dev", "ana"}[random.IntN(3)], random.IntN(4)
		for _, n := range random.Perm(3)[:1+min(random.IntN(5), 2)] {
			p.votes = append(p.votes, [2]string{[]string{"ana", "li", "jonas"}[n], []string{events.Approve, events.Reject}[random.IntN(8)/7]})
		}
		ids[i], passed[i], p.votes = s.play(i+1, *p)
	}
	if got := s.backtest("ana", backtestRequest(base.documents()...)); got.Tested != len(plays) || len(got.Differences)+len(got.Untested) > 0 {
		t.Errorf("unchanged definitions: %+v", got)
	}
	for name, rules := range map[string]backtestRules{
		"stricter gate":        {gate: "audit.high < 9 && audit.high < 1", approval: base.approval},
		"looser gate":          {gate: "audit.high < 4", approval: base.approval},
		"smaller quorum":       {approval: "quorum: [{role: managers, count: 1}], exclude: [starter]"},
		"starter may approve":  {approval: "quorum: [{role: managers, count: 2}]"},
		"automatic and pruned": {approval: `quorum: [{role: managers, count: 1}], exclude: [li], auto: 'verify.audit.report.startsWith("0")'`},
		"policy":               {approval: base.approval, more: policyDoc("short", `size(inputs.mode) < 2`)},
		"requirement":          {approval: base.approval, production: `require: [{name: oncall, expression: 'approvals.exists(a, "oncall" in a.roles)'}]`},
		"soak":                 {approval: base.approval, production: "promotesFrom: {environments: [staging], soak: 1h}"},
	} {
		result := s.backtest("ana", backtestRequest(rules.documents()...))
		t.Run(name, func(t *testing.T) {
			predicted := map[string]string{}
			for _, d := range result.Differences {
				predicted[d.Run] = d.Result
			}
			if len(predicted) == 0 || len(result.Untested) > 0 {
				t.Errorf("the change has no effect, or is partly untested: %+v", result)
			}
			again := newBacktestHarness(t, rules)
			for i, p := range plays {
				_, now, _ := again.play(i+1, p)
				want := []string{events.BacktestBlocked, "", events.BacktestAllowed}[cmp.Compare(now, passed[i])+1]
				if predicted[ids[i]] != want {
					t.Errorf("%+v passed %d checks and now passes %d, but the backtest says %q", p, passed[i], now, predicted[ids[i]])
				}
			}
		})
	}
}

var approvedByLi = [][2]string{{"li", events.Approve}}

func wantOneClause(t *testing.T, got events.BacktestPage, result, text string) events.BacktestClause {
	t.Helper()
	if len(got.Differences) != 1 || len(got.Differences[0].Clauses) != 1 {
		t.Fatalf("want one run with one clause, got %+v", got)
	}
	c := got.Differences[0].Clauses[0]
	if c.Result != result || !strings.Contains(c.Reason, text) {
		t.Errorf("got %+v, want %s with %q", c, result, text)
	}
	return c
}

func TestBacktest_NamesClauseAndRollback(t *testing.T) {
	t.Parallel()
	s := newBacktestHarness(t, backtestRules{})
	s.play(1, playedRun{"dev", 0, approvedByLi})
	bad, _, _ := s.play(2, playedRun{"dev", 2, approvedByLi})
	rollback := s.rollBack("jonas", events.RollbackEnvironment{Environment: "production"})
	s.approve("li", rollback.Run.ID)
	s.apply(strings.Replace(harnessRolesYAML, "[ana, li]", "[ana]", 1)) // li has left, which must not void her votes
	got := s.backtest("ana", backtestRequest(backtestRules{gate: "audit.high >= 0 && audit.high < 2"}.documents()...))
	c := wantOneClause(t, got, events.BacktestBlocked, "")
	if d := got.Differences[0]; d.Run != bad || len(d.RolledBack) != 1 || d.RolledBack[0].By != rollback.Run.ID || c.Part != "audit.high < 2" || c.Values["audit.high"] != "2" {
		t.Errorf("%+v", d)
	}
	got = s.backtest("ana", backtestRequest(backtestRules{approval: "quorum: [{role: managers, count: 1}], rule: 'size(approvals) > 1'"}.documents()...))
	if len(got.Differences) != 3 || got.Differences[2].Run != rollback.Run.ID {
		t.Errorf("a stricter approval must block both releases and the rollback: %+v", got)
	}
	security := strings.NewReplacer("roles: {", "roles: {security: {users: [li]}, ", "[managers, oncall]", "[managers, oncall, security]").Replace(harnessRolesYAML)
	if got = s.backtest("ana", backtestRequest(backtestRules{approval: "quorum: [{role: security, count: 1}]", more: security}.documents()...)); len(got.Differences) > 0 {
		t.Errorf("a member of the new role approved each run: %+v", got)
	}
	s.verifyRecords()
}

func TestBacktest_UnrecordedIsUnknown(t *testing.T) {
	t.Parallel()
	s := newBacktestHarness(t, backtestRules{})
	s.play(1, playedRun{"dev", 0, approvedByLi})
	edited := func(r backtestRules, pairs ...string) events.BacktestPage {
		return s.backtest("ana", backtestRequest(strings.NewReplacer(pairs...).Replace(strings.Join(r.documents(), "\n---\n"))))
	}
	wantOneClause(t, edited(backtestRules{gate: "audit.licenses == 0"}), events.BacktestUnknown, "did not record audit.licenses")
	wantOneClause(t, edited(backtestRules{more: policyDoc("ticket", `inputs.?ticket.orValue("") != ""`)}, "inputs: {commit: {type", "inputs: {ticket: {type: string, default: x}, commit: {type"),
		events.BacktestUnknown, "did not record inputs.ticket")
	got := edited(backtestRules{}, "next: production, onFail: stopped}", "next: second, onFail: stopped}\n    second: {approval: {quorum: [{role: oncall, count: 1}]}, next: production, onFail: stopped}")
	if wantOneClause(t, got, events.BacktestUnknown, "no approval in state second"); len(got.Untested) == 0 {
		t.Error("the new transition is not listed as untested")
	}
	if got = edited(backtestRules{production: "breakGlass: {roles: [oncall]}"}); len(got.Untested) != 1 {
		t.Errorf("emergency access is not listed as untested: %+v", got)
	}
	var page events.BacktestPage
	if s.mustSucceed("ana", events.VerbBacktest, backtestRequest(strings.Replace(policyDoc("typo", "size(approvals) > 1"), "production", "prodution", 1)), &page); len(page.Warnings) != 1 {
		t.Errorf("a policy that matches nothing gives no warning: %+v", page)
	}
	s.wantRejected("ana", events.VerbBacktest, backtestRequest(backtestRules{gate: "audit.hihg == 0"}.documents()...), events.CodeInvalid, "definitions.yaml:")
}

func TestBacktest_Windows(t *testing.T) {
	t.Parallel()
	now := time.Now().UTC()
	frozen := backtestRules{production: fmt.Sprintf("windows: {freeze: [{from: %q, to: %q, reason: holidays}]}", now.AddDate(0, 0, -1).Format(time.DateOnly), now.AddDate(0, 0, 2).Format(time.DateOnly))}
	s := newBacktestHarness(t, backtestRules{})
	s.play(1, playedRun{"dev", 0, approvedByLi})
	if c := wantOneClause(t, s.backtest("ana", backtestRequest(frozen.documents()...)), events.BacktestBlocked, "holidays"); c.Until == nil {
		t.Errorf("the end of the freeze is missing: %+v", c)
	}
	s.apply(frozen.documents()...)
	req := backtestRequest(backtestRules{}.documents()...)
	waiting, _, _ := s.play(3, playedRun{"dev", 0, approvedByLi})
	req.From = time.UnixMilli(s.runState(waiting).StartedAt)
	wantOneClause(t, s.backtest("ana", req), events.BacktestAllowed, "holidays")
}

func TestBacktest_RemovedPolicyNeedsPrune(t *testing.T) {
	t.Parallel()
	s := newBacktestHarness(t, backtestRules{more: policyDoc("plain", `inputs.mode == ""`)})
	s.play(1, playedRun{"dev", 1, approvedByLi})
	req := backtestRequest(backtestRules{}.documents()...)
	if got := s.backtest("ana", req); len(got.Differences) > 0 || len(got.Kept) != 1 {
		t.Errorf("%+v", got)
	}
	req.Prune = true
	got := s.backtest("ana", req)
	if len(got.Differences) != 1 || got.Differences[0].Result != events.BacktestAllowed {
		t.Errorf("%+v", got)
	}
}

func TestBacktest_RespectsReadPermissions(t *testing.T) {
	t.Parallel()
	s := newBacktestHarness(t, backtestRules{})
	s.apply(environmentDoc("vault", "config: {key: hunter2}"), workflowDoc("other", "", deployState("vault", "done")),
		strings.NewReplacer("allow: [run.retry, run.read]}", "allow: [run.read], workflows: [release]}").Replace(harnessRolesYAML))
	s.play(1, playedRun{"dev", 0, approvedByLi})
	s.startRelease("other", "v2")
	leak := "apiVersion: penstock/v1\nkind: Policy\nmetadata: {name: leak}\nspec:\n  environments: [vault]\n  require: [{name: leak, expression: 'env.config.key == \"\"'}]"
	docs := strings.Replace(strings.Join(backtestRules{more: leak}.documents(), "\n---\n"), "approval: {environments: [production]", "approval: {environments: [production, vault]", 1)
	got := s.backtest("tess", backtestRequest(docs))
	wantOneClause(t, got, events.BacktestUnknown, "not allowed to read vault")
	if got.Tested != 1 || got.Hidden != 1 || strings.Contains(fmt.Sprint(got), "hunter2") {
		t.Errorf("%+v", got)
	}
}

// Every run must be on exactly one page.
func TestBacktest_PagesCoverEachRunOnce(t *testing.T) {
	t.Parallel()
	s := newBacktestHarness(t, backtestRules{})
	const runs = 6
	for i := range runs {
		s.play(i+1, playedRun{"dev", 1, approvedByLi[:i%2]})
		s.verifyRecords() // waits until the audit log has the run
	}
	changed, _ := parse.Files([]parse.File{{Name: "d.yaml", Content: []byte(strings.Join(append(backtestRules{gate: "audit.high < 1"}.documents(), harnessRolesYAML), "\n---\n"))}})
	active := s.defs.Current()
	seen, pages := map[string]int{}, 0
	for after, more := uint64(0), true; more; more, pages = after > 0, pages+1 {
		page, next, err := backtest.Page(t.Context(), backtest.Options{Active: active, Changed: changed.Catalog(), Reader: active.Reader([]string{"managers"}, false), After: after,
			Catalogs: s.defs, Audit: s.audit, Journal: s.log, Index: s.index, Deployments: noDeployments{}}) // the deadline has passed, so a page is one message
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range page.Differences {
			seen[d.Run]++
		}
		after = next
	}
	if counts := slices.Collect(maps.Values(seen)); len(counts) != runs || slices.Max(counts) != 1 || pages < 2 {
		t.Errorf("%d pages: %v", pages, seen)
	}
}

type noDeployments struct{}

func (noDeployments) Ran(string, string, int64) (time.Duration, bool)      { return 0, false }
func (noDeployments) RolledBack(string) ([]events.BacktestRollback, error) { return nil, nil }
