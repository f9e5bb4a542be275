// Package generate produces random, valid definition files for property tests that
// must hold for every workflow.
//
// A generated file is self-contained: it has the workflow "w", its task kinds, and
// users with roles. Every state is reachable, every loop is bounded by visits(), and
// every path ends.
package generate

import (
	"fmt"
	"strings"

	"pgregory.net/rapid"
)

// People lists the users in a generated file. li has two roles, and zoe has none.
var People = []string{"ana", "marta", "li", "jonas", "zoe"}

// Event types that generated workflows listen for. Their data has a numeric field k.
const (
	EventGo   = "com.acme.go"   // awaited by wait states
	EventStop = "com.acme.stop" // interrupts a state's work
)

// Preamble starts every generated file. Tasks of the kind "job" are repeatable, and
// those of the kind "act" run once. All outputs are optional.
const Preamble = `apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  users: {ana: {}, marta: {}, li: {}, jonas: {}, zoe: {}}
  roles:
    manager: {users: [ana, marta, li]}
    lead: {users: [jonas, li]}
  permissions: [{roles: [manager, lead], allow: [run.start, run.approve, run.cancel, run.pause]}]
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: job}
spec: {runs: repeatable, inputs: {name: string?}, outputs: {n: int?, name: string?}}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: act}
spec: {runs: once, inputs: {name: string?}, outputs: {n: int?, name: string?}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: e1}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: f}
---
`

// Workflow returns a random file that defines the workflow "w".
func Workflow(t *rapid.T) string {
	g := &generator{t: t, stateCount: rapid.IntRange(1, 6).Draw(t, "states"), releasesFlag: rapid.IntRange(0, 3).Draw(t, "releases") == 0}
	var b strings.Builder
	b.WriteString(Preamble + "apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: w}\nspec:\n  initial: s1\n")
	clean := g.oneIn(5)
	if clean {
		b.WriteString("  onCancel: clean\n")
	}
	b.WriteString("  states:\n")
	for i := 1; i <= g.stateCount; i++ {
		fmt.Fprintf(&b, "    s%d:\n%s", i, indent(6, g.stateYAML(i)))
	}
	if clean {
		fmt.Fprintf(&b, "    clean:\n%s", indent(6, g.cleanupYAML()))
	}
	b.WriteString("    good: {final: succeeded}\n")
	if strings.Contains(b.String(), "bad\n") || strings.Contains(b.String(), "to: bad}") {
		b.WriteString("    bad: {final: failed}\n")
	}
	if g.oneIn(4) {
		fmt.Fprintf(&b, "  finally:\n    - {%s}\n", g.flowStyle(g.taskKeys(false)))
		if g.oneIn(3) {
			fmt.Fprintf(&b, "    - {when: '%s', %s}\n", g.pick(`run.outcome == "failed"`, `run.outcome != "failed"`, `1 / (run.visit - 1) > 0`), g.flowStyle(g.taskKeys(false)))
		}
	}
	return b.String()
}

// generator builds a workflow and tracks what later states can refer to.
type generator struct {
	t              *rapid.T
	stateCount     int
	taskStates     []string // earlier states that run a task
	approvalStates []string // earlier states that request approval
	undoableStates []string // earlier states that can be undone
	currentState   int      // number of the state being generated

	releasesFlag bool // release a flag instead of deploying
}

// oneIn returns true with probability 1/n.
func (g *generator) oneIn(n int) bool { return rapid.IntRange(1, n).Draw(g.t, "chance") == n }

func (g *generator) pick(list ...string) string { return rapid.SampledFrom(list).Draw(g.t, "of") }

func (g *generator) intBetween(from, to int) int { return rapid.IntRange(from, to).Draw(g.t, "number") }

// stateYAML returns the definition of the workflow node with number i.
func (g *generator) stateYAML(i int) string {
	g.currentState = i
	kinds := []string{"task", "task", "task", "parallel", "parallel", "forEach", "approval", "wait", "wait", "emit", "deploy", "deploy"}
	if len(g.undoableStates) > 0 {
		kinds = append(kinds, "compensate", "compensate")
	}
	var what string
	var outcomes []string
	switch kind := g.pick(kinds...); kind {
	case "task":
		undo := g.oneIn(3)
		defer func() { g.taskStates = append(g.taskStates, fmt.Sprint("s", i)) }()
		what = g.blockStyle(g.taskKeys(undo))
		outcomes = []string{"succeeded", "failed", "timedOut"}
		if strings.HasPrefix(what, "task: act") {
			outcomes = append(outcomes, "inconclusive")
		}
		if undo {
			defer func() { g.undoableStates = append(g.undoableStates, fmt.Sprint("s", i)) }()
		}
	case "deploy":
		what, outcomes = g.deployYAML(i), []string{"succeeded", "failed", "timedOut", "inconclusive"}
		if g.releasesFlag {
			what, outcomes = g.releaseYAML(), []string{"succeeded", "failed", "inconclusive"}
		}
		defer func() { g.undoableStates = append(g.undoableStates, fmt.Sprint("s", i)) }()
	case "parallel":
		what = g.parallelYAML(i)
		outcomes = []string{"succeeded", "failed", "timedOut"}
	case "forEach":
		what = g.forEachYAML(i)
		outcomes = []string{"succeeded", "failed", "timedOut"}
	case "approval":
		what = g.approvalYAML()
		defer func() { g.approvalStates = append(g.approvalStates, fmt.Sprint("s", i)) }()
		outcomes = []string{"succeeded", "rejected", "expired"}
	case "wait":
		what, outcomes = g.waitYAML()
	case "emit":
		what = "emit: {type: com.acme.told" + g.pick("", ", data: {n: 1, by: '${{ run.requestedBy }}'}") + "}\n"
		outcomes = []string{"succeeded"}
	case "compensate":
		what = "compensate: [" + strings.Join(g.undoableStates, ", ") + "]\n"
		if g.oneIn(2) {
			what = "compensate: [" + g.pick(g.undoableStates...) + "]\n"
		}
		outcomes = []string{"succeeded", "failed"}
	}
	if g.oneIn(4) {
		what += fmt.Sprintf("events: [{event: %s, when: event.data.k > %d, to: %s}]\n", EventStop, g.intBetween(0, 2), g.randomLaterState(i))
	}
	return what + g.transitionsYAML(i, outcomes)
}

// blockStyle formats the result of taskKeys with one key per line.
func (g *generator) blockStyle(keys string) string {
	return strings.ReplaceAll(keys, ", @", "\n") + "\n"
}

// taskKeys returns the YAML keys of an activity, separated by ", @". If undo is
// true, it can be undone.
func (g *generator) taskKeys(undo bool) string {
	keys := []string{"task: " + g.pick("job", "act")}
	if g.oneIn(3) {
		keys = append(keys, "with: {name: x}")
	}
	if g.oneIn(3) {
		keys = append(keys, "startTimeout: 5m")
	}
	if g.oneIn(3) {
		keys = append(keys, "timeout: 10m")
	}
	if g.oneIn(2) {
		retry := fmt.Sprintf("retry: {attempts: %d, backoff: 10s", g.intBetween(1, 3)) + g.pick("", "", ", rate: 1.5")
		if g.oneIn(3) {
			retry += ", when: '" + g.pick(`error.code == "again"`, "attempt < 2 || error.retryable", "10 / (attempt - 1) > 0") + "'"
		}
		keys = append(keys, retry+"}")
	}
	if g.oneIn(3) {
		keys = append(keys, fmt.Sprintf("retryOn: [%s{codes: [again, worker_lost], attempts: %d}]",
			g.pick("", "", "{when: error.retryable, attempts: 2, backoff: 1s, rate: 1}, ", "{codes: [again], when: 10 / (attempt - 1) > 0, attempts: 3}, "), g.intBetween(1, 3)))
	}
	if undo {
		keys = append(keys, "undo: {task: "+g.pick("job", "act")+g.pick("", ", timeout: 5m")+"}")
	}
	return strings.Join(keys, ", @")
}

// deployYAML returns a deployment, with or without steps. All deployments use one
// environment, because validation reports a possible deadlock with more.
func (g *generator) deployYAML(i int) string {
	what := fmt.Sprintf("deploy: {environment: %s, artifact: v%d, strategy: %s}\n", "e1", i,
		g.pick("recreate", "canary", "canary, steps: [{weight: 0}, {pause: 1m}, {weight: 100}]", "canary, steps: [{weight: 10}, {approval: {quorum: [{role: manager, count: 1}], expires: 1h}}, {weight: 100}]",
			"canary, steps: [{approval: {rule: 'size(approvals) > 1', auto: 'run.visit > 1', expires: 1h}}, {weight: 0}, {approval: {quorum: [{role: lead, count: 1}], reject: 'size(rejections) > 1', expires: 24h}}, {weight: 100}]",
			"canary, steps: [{weight: 10}, {analyze: 5m}, {weight: 100}], analysis: [{name: errors, query: {prometheus: q}, every: 2m, pass: value < 2.0, fail: value > 2.0, failures: 1}]",
			"canary, steps: [{weight: 0}, {pause: 5m}, {weight: 50}, {approval: {quorum: [{role: manager, count: 1}], expires: 1h}}, {weight: 100}], analysis: [{name: sales, query: {prometheus: q}, every: 2m, pass: value < 2.0, fail: value > 2.0, failures: 1, watch: true}]",
			"canary, steps: [{weight: 10}, {weight: 100}]", "canary, steps: [{pause: 1m}, {weight: 50}, {weight: 100}]"))
	for _, key := range []string{"startTimeout: 5m", "timeout: 10m", "retry: {attempts: 2, backoff: 10s}"} {
		if g.oneIn(3) {
			what += key + "\n"
		}
	}
	return what
}

// releaseYAML returns a flag rollout. To keep validation from reporting a possible
// deadlock, all rollouts use one flag in one environment, and a workflow with a flag
// rollout has no deployments.
func (g *generator) releaseYAML() string {
	return "release: {flag: f, environment: e1" + g.pick("", ", steps: [{weight: 0}, {pause: 1m}, {weight: 30}, {weight: 100}]", ", steps: [{weight: 100}]",
		", steps: [{weight: 10}, {approval: {quorum: [{role: manager, count: 1}], expires: 1h}}, {weight: 100}]",
		", steps: [{weight: 20}, {analyze: 5m}, {weight: 100}], analysis: [{name: errors, query: {prometheus: q}, every: 2m, pass: value < 2.0, fail: value > 2.0, failures: 1}]",
		", steps: [{weight: 5}, {pause: 5m}, {weight: 50}, {pause: 5m}, {weight: 100}], analysis: [{name: sales, query: {prometheus: q}, every: 2m, pass: value < 2.0, failures: 1, watch: true}]") + "}\n"
}

func (g *generator) flowStyle(keys string) string { return strings.ReplaceAll(keys, ", @", ", ") }

func (g *generator) parallelYAML(i int) string {
	var b strings.Builder
	b.WriteString("parallel:\n")
	n, undone := g.intBetween(1, 3), false
	for k := 1; k <= n; k++ {
		undo := g.oneIn(4)
		undone = undone || undo
		fmt.Fprintf(&b, "  b%d: {%s}\n", k, g.flowStyle(g.taskKeys(undo)))
	}
	if undone {
		defer func() { g.undoableStates = append(g.undoableStates, fmt.Sprint("s", i)) }()
	}
	join := g.pick("", "", "all", "any", "race")
	if n == 1 {
		join = ""
	}
	if join != "" {
		b.WriteString("join: " + join + "\n")
	}
	if (join == "" || join == "all") && g.oneIn(3) {
		b.WriteString("failFast: true\n")
	}
	if join == "" && g.oneIn(2) {
		fmt.Fprintf(&b, "gate: [{name: enough, require: '%s'}]\n", g.pick("b1.?n.orValue(0) > 1", "10 / b1.?n.orValue(1) > 2"))
	}
	return b.String()
}

func (g *generator) forEachYAML(i int) string {
	var b strings.Builder
	fmt.Fprintf(&b, "forEach:\n  in: '%s'\n  as: m\n", g.pick(`["a", "b", "c", "d"]`, `["a", "b"]`, `["x"]`, `["a"].filter(e, e == "b")`))
	undo := g.oneIn(3)
	fmt.Fprintf(&b, "  do: {%s}\n", g.flowStyle(strings.Replace(g.taskKeys(undo), "name: x", "name: '${{ m }}'", 1)))
	if undo {
		defer func() { g.undoableStates = append(g.undoableStates, fmt.Sprint("s", i)) }()
	}
	if g.oneIn(3) {
		fmt.Fprintf(&b, "  maxParallel: %d\n", g.intBetween(1, 2))
	}
	if g.oneIn(2) {
		b.WriteString("  waves: " + g.pick("[1, rest]", "[1, 1]", "[2]", "[rest]") + "\n")
		if g.oneIn(2) {
			b.WriteString("  between: {wait: 5m}\n")
		}
	}
	if g.oneIn(2) {
		fmt.Fprintf(&b, "  stopAfterFailures: %d\n  failFast: %t\n", g.intBetween(0, 3), g.oneIn(2))
	}
	return b.String()
}

func (g *generator) approvalYAML() string {
	var keys []string
	quorum := g.oneIn(2)
	if quorum {
		keys = append(keys, "quorum: "+g.pick("[{role: manager, count: 1}]", "[{role: manager, count: 2}]", "[{role: manager, count: 1}, {role: lead, count: 1}]", "[{role: lead, count: 2}, {role: manager, count: 1}]"))
	}
	if !quorum || g.oneIn(3) {
		keys = append(keys, "rule: '"+g.pick(`approvals.exists(a, "lead" in a.roles)`, "size(approvals) > 1", "size(approvals) > size(rejections)", "10 / size(approvals) < 11")+"'")
	}
	if g.oneIn(4) {
		keys = append(keys, "reject: '"+g.pick("size(rejections) > 1", `rejections.exists(r, "lead" in r.roles)`, "10 / (size(rejections) - 1) > 0")+"'")
	}
	if g.oneIn(4) {
		keys = append(keys, "auto: '"+g.pick("run.visit > 1", g.numericExpr()+" > 1", "10 / (run.visit - 1) > 0")+"'")
	}
	if g.oneIn(3) {
		keys = append(keys, "exclude: ["+g.pick("starter", "ana", "starter, ana")+"]")
	}
	keys = append(keys, "expires: "+g.pick("1h", "24h"))
	return "approval:\n" + indent(2, strings.Join(keys, "\n")+"\n")
}

func (g *generator) waitYAML() (what string, outcomes []string) {
	switch g.pick("for", "until", "event", "event") {
	case "for":
		return "wait: {for: " + g.pick("5m", "1h") + "}\n", []string{"succeeded"}
	case "until":
		return "wait: {until: " + g.pick(`run.startedAt + duration("1h")`, `now + duration("10m")`, `run.startedAt - duration("1h")`) + "}\n", []string{"succeeded"}
	}
	what, outcomes = "wait: {event: "+EventGo, []string{"succeeded"}
	if g.oneIn(2) {
		what += fmt.Sprintf(", when: event.data.k > %d", g.intBetween(0, 2))
	}
	if g.oneIn(2) {
		what, outcomes = what+", timeout: 30m", append(outcomes, "timedOut")
	}
	return what + "}\n", outcomes
}

// formatWithEarlierState fills in format with the number of a random earlier state.
func (g *generator) formatWithEarlierState(format string) string {
	return fmt.Sprintf(format, g.intBetween(1, max(1, g.currentState-1)))
}

// numericExpr returns an expression for an earlier task's result or approval count.
func (g *generator) numericExpr() string {
	if len(g.approvalStates) > 0 && g.oneIn(2) {
		return "size(" + g.pick(g.approvalStates...) + ".?approvals.orValue([]))"
	}
	if len(g.taskStates) == 0 {
		return "run.visit"
	}
	return g.pick(g.taskStates...) + ".?n.orValue(0)"
}

// cleanupYAML returns the body of the state that runs after a cancellation.
func (g *generator) cleanupYAML() string {
	what := g.blockStyle(g.taskKeys(false))
	if len(g.undoableStates) > 0 && g.oneIn(2) {
		what = "compensate: [" + strings.Join(g.undoableStates, ", ") + "]\n"
	}
	return what + "next: bad\nonFail: bad\n"
}

// randomLaterState returns a state after state i, or a final state.
func (g *generator) randomLaterState(i int) string {
	k := g.intBetween(i+1, g.stateCount+2)
	switch {
	case k <= g.stateCount:
		return fmt.Sprint("s", k)
	case k == g.stateCount+1:
		return "good"
	}
	return "bad"
}

func (g *generator) nextState(i int) string {
	if i < g.stateCount {
		return fmt.Sprint("s", i+1)
	}
	return "good"
}

// transitionsYAML returns a state's transitions: always one to the next state, and
// often others.
func (g *generator) transitionsYAML(i int, outcomes []string) string {
	var b strings.Builder
	if g.oneIn(2) {
		b.WriteString("transitions:\n")
		for range g.intBetween(0, 2) {
			fmt.Fprintf(&b, "  - {when: '%s', to: %s}\n", g.randomCondition(outcomes), g.randomLaterState(i))
		}
		if g.oneIn(3) {
			back := g.intBetween(1, i)
			fmt.Fprintf(&b, "  - {when: 'visits(\"s%d\") < %d && %s', to: s%d}\n", back, g.intBetween(2, 3), g.randomCondition(outcomes), back)
		}
		if len(outcomes) > 1 && g.oneIn(3) {
			fmt.Fprintf(&b, "  - {when: 'outcome == \"succeeded\" && visits(\"s%d\") > 0', to: %s}\n  - {to: bad}\n", i, g.nextState(i))
		} else {
			fmt.Fprintf(&b, "  - {to: %s}\n", g.nextState(i))
		}
		return b.String()
	}
	fmt.Fprintf(&b, "next: %s\n", g.nextState(i))
	left := 0 // counts the outcomes without their own transition, which onFail can handle
	for _, o := range outcomes[1:] {
		key := map[string]string{"rejected": "onReject", "expired": "onExpire", "timedOut": "onTimeout", "inconclusive": "onInconclusive"}[o]
		if key != "" && g.oneIn(3) {
			fmt.Fprintf(&b, "%s: %s\n", key, g.randomLaterState(i))
		} else {
			left++
		}
	}
	if left == 0 || g.oneIn(6) {
		return b.String() // an outcome without a transition ends the run
	}
	fmt.Fprintf(&b, "onFail: %s\n", g.pick("bad", g.randomLaterState(i)))
	return b.String()
}

// randomCondition returns a transition's when expression. Some fail at run time.
func (g *generator) randomCondition(outcomes []string) string {
	outcome := g.pick(outcomes...)
	here := fmt.Sprintf(" && visits(\"s%d\") > 0", g.currentState) // always true; keeps validation from flagging later transitions as unreachable
	return g.pick(fmt.Sprintf("outcome == \"%s\"", outcome)+here, fmt.Sprintf("outcome != \"%s\"", outcome)+here, `error.code == "again"`, g.numericExpr()+" > 1",
		`has(run.error) && run.error.code == "again"`, g.formatWithEarlierState(`run.?error.?state.orValue("") == "s%d"`),
		g.formatWithEarlierState("visits(\"s%d\") > 1"), fmt.Sprintf("outcome == \"%s\" && 10 / (visits(\"s%d\") - 1) > 0", outcome, g.currentState))
}

func indent(n int, text string) string {
	pad := strings.Repeat(" ", n)
	return pad + strings.ReplaceAll(strings.TrimSuffix(text, "\n"), "\n", "\n"+pad) + "\n"
}
