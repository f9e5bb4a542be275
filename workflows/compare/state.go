package compare

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/internal/quorum"
)

// state compares two states of one kind.
func (d *differ) state(a, b *workflows.State) {
	d.body(&a.Body, &b.Body)
	d.parallel(a, b)
	d.gate(a.Gate, b.Gate)
	if a.ForEach != nil && b.ForEach != nil {
		d.forEach(a.ForEach, b.ForEach)
	}
	if a.Approval != nil && b.Approval != nil {
		d.approval(a.Approval, b.Approval)
	}
	if a.Wait != nil && b.Wait != nil {
		d.wait(a.Wait, b.Wait)
	}
	if a.Emit != nil && b.Emit != nil {
		d.field("emitted event", a.Emit.Type, b.Emit.Type, plainly)
		d.field("data of the event", a.Emit.Data, b.Emit.Data, plainly)
	}
	d.set(a.Compensate, b.Compensate, plain("undoes %s, too"), weak("no longer undoes %s"))
	d.field("final", a.Final, b.Final, plainly)
	d.field("page", a.Page, b.Page, guard)
	d.arms(a, b)
}

// body compares what is done: two bodies of one kind, or of different ones.
func (d *differ) body(a, b *workflows.Body) {
	if a.Kind() != b.Kind() {
		d.add("was %s, is %s", strings.Join(a.Words(), ", "), strings.Join(b.Words(), ", "))
		return
	}
	d.activity(&a.Activity, &b.Activity)
	d.outputs(a.Doing(), b.Doing())
	switch {
	case a.Deploy != nil:
		d.deploy(a.Deploy, b.Deploy)
	case a.Release != nil:
		d.release(a.Release, b.Release)
	case a.Workflow != nil:
		d.field("child workflow", a.Workflow.Name, b.Workflow.Name, plainly)
		d.datas("input", a.Workflow.Inputs, b.Workflow.Inputs)
	}
}

func (d *differ) activity(a, b *workflows.Activity) {
	d.field("task", a.Task, b.Task, plainly)
	d.datas("with", a.With, b.With)
	d.field("environment", a.Environment, b.Environment, guard)
	d.set(a.Secrets, b.Secrets, weak("is given the secret %s"), plain("is no longer given the secret %s"))
	d.field("pool", cmp.Or(a.Pool, "default"), cmp.Or(b.Pool, "default"), plainly)
	span(d, "startTimeout", a.StartTimeout, b.StartTimeout, true, false, false)
	span(d, "timeout", a.Timeout, b.Timeout, true, false, false)
	d.retry("", tries(a.Retry), tries(b.Retry))
	matched(a.RetryOn, b.RetryOn, errorsOf, func(x, y *workflows.RetryOn) { d.retry(" "+errorsOf(x), filled(&x.Retry), filled(&y.Retry)) },
		func(r *workflows.RetryOn) { d.add("retryOn added: up to %d times %s", r.Attempts, errorsOf(r)) },
		func(r *workflows.RetryOn) {
			d.add("retryOn removed (was up to %d times %s)", r.Attempts, errorsOf(r))
		})
	d.undo(a.Undo, b.Undo)
}

// outputs compares what counts of a task's results: what is listed, or else
// all that its kind gives. Where neither lists any the kind says it.
func (d *differ) outputs(a, b *workflows.Activity) {
	if a.Outputs == nil && b.Outputs == nil {
		return
	}
	x, y := d.before.OutputsOf(a), d.after.OutputsOf(b)
	for _, k := range keysOf(x, y) {
		d.field("output "+k, x[k], y[k], plainly)
	}
}

// tries gives a retry with its defaults; nil where nothing is tried again.
func tries(r *workflows.Retry) *workflows.Retry {
	if r == nil || r.Attempts < 2 {
		return nil
	}
	return filled(r)
}

func filled(r *workflows.Retry) *workflows.Retry {
	full := *r
	full.Backoff = cmp.Or(full.Backoff, workflows.Duration(2*time.Second))
	full.Rate = cmp.Or(full.Rate, 2)
	full.Max = cmp.Or(full.Max, workflows.Duration(5*time.Minute))
	return &full
}

// errorsOf says which errors a line of retryOn is for.
func errorsOf(r *workflows.RetryOn) string {
	var parts []string
	if len(r.Codes) > 0 {
		parts = append(parts, "after "+strings.Join(slices.Sorted(slices.Values(r.Codes)), ", "))
	}
	if r.When != nil {
		parts = append(parts, "when "+text(r.When))
	}
	return strings.Join(parts, " ")
}

// retry compares how often a task is tried; of says after which errors, if not
// after all.
func (d *differ) retry(of string, a, b *workflows.Retry) {
	switch {
	case a == nil && b == nil:
	case a == nil:
		d.add("is tried up to %d times", b.Attempts)
	case b == nil:
		d.add("is no longer tried up to %d times", a.Attempts)
	default:
		span(d, "attempts"+of, a.Attempts, b.Attempts, false, false, false)
		span(d, "backoff"+of, a.Backoff, b.Backoff, false, false, false)
		d.field("rate of the backoff"+of, a.Rate, b.Rate, plainly)
		span(d, "longest backoff"+of, a.Max, b.Max, false, false, false)
		if of == "" {
			d.field("retry when", a.When, b.When, plainly)
		}
	}
}

func (d *differ) undo(a, b *workflows.Undo) {
	switch {
	case a == nil && b == nil:
	case a == nil:
		d.add("is undone by %s", b.Task)
	case b == nil:
		d.weaker("undo removed: %s no longer takes it back", a.Task)
	default:
		d.field("undo task", a.Task, b.Task, plainly)
		d.datas("undo with", a.With, b.With)
		span(d, "timeout of the undo", a.Timeout, b.Timeout, true, false, false)
	}
}

func (d *differ) parallel(a, b *workflows.State) {
	for _, name := range keysOf(a.Parallel, b.Parallel) {
		x, y := a.Parallel[name], b.Parallel[name]
		switch {
		case x == nil:
			d.add("branch %s added: %s", name, strings.Join(y.Words(), ", "))
		case y == nil:
			d.weaker("branch %s removed (was %s)", name, strings.Join(x.Words(), ", "))
		default:
			d.at(d.place+"."+name, func() { d.body(&x.Body, &y.Body) })
		}
	}
	join := func(s *workflows.State) string {
		if s.Join == "" && s.Parallel != nil {
			return "all"
		}
		return s.Join
	}
	d.field("join", join(a), join(b), effect{changed: join(a) == "all"})
	d.field("failFast", a.FailFast, b.FailFast, plainly)
}

func (d *differ) gate(a, b []*workflows.Requirement) {
	key := func(r *workflows.Requirement) string { return r.Name }
	matched(a, b, key, func(x, y *workflows.Requirement) {
		d.field("gate "+x.Name, x.Require, y.Require, guard)
		d.field("warning of gate "+x.Name, x.Warn, y.Warn, plainly)
	}, func(r *workflows.Requirement) { d.add("gate %s added: %s", r.Name, requirement(r)) },
		func(r *workflows.Requirement) {
			d.note(r.Require != nil, "gate %s removed (was %s)", r.Name, requirement(r))
		})
}

func requirement(r *workflows.Requirement) string {
	if r.Require == nil {
		return "warns of " + text(r.Warn)
	}
	return text(r.Require)
}

func (d *differ) forEach(a, b *workflows.ForEach) {
	d.field("members", overWords(a), overWords(b), plainly)
	d.field("name of the member", a.As, b.As, plainly)
	if a.Do != nil && b.Do != nil {
		d.body(a.Do, b.Do)
	}
	span(d, "members at a time", a.MaxParallel, b.MaxParallel, true, true, false)
	d.field("waves", waves(a.Waves), waves(b.Waves), guard)
	span(d, "wait between waves", orZero(a.Between).Wait, orZero(b.Between).Wait, true, false, true)
	d.field("onHold", cmp.Or(a.OnHold, "wait"), cmp.Or(b.OnHold, "wait"), plainly)
	span(d, "failures that stop it", max(a.StopAfterFailures, 1), max(b.StopAfterFailures, 1), false, true, false)
	d.field("failFast", a.FailFast, b.FailFast, plainly)
}

func overWords(f *workflows.ForEach) string {
	if f.Environments == nil {
		return text(f.In)
	}
	var labels []string
	for _, k := range keysOf(f.Environments.Labels, nil) {
		labels = append(labels, k+"="+f.Environments.Labels[k])
	}
	return "environments with " + strings.Join(labels, ", ")
}

func waves(w []any) string {
	var parts []string
	if len(w) == 1 && w[0] == "rest" {
		return "" // one wave, as without any
	}
	for _, v := range w {
		parts = append(parts, fmt.Sprint(v))
	}
	return strings.Join(parts, ", ")
}

func (d *differ) wait(a, b *workflows.Wait) {
	span(d, "wait", a.For, b.For, true, false, true)
	d.field("wait until", a.Until, b.Until, plainly)
	d.field("event waited for", a.Event, b.Event, plainly)
	d.field("when of the event", a.When, b.When, guard)
	span(d, "timeout", a.Timeout, b.Timeout, true, false, false)
}

func (d *differ) deploy(a, b *workflows.Deploy) {
	d.field("environment", a.Environment, b.Environment, plainly)
	d.field("strategy", a.Strategy, b.Strategy, plainly)
	d.field("artifact", a.Artifact, b.Artifact, plainly)
	d.datas("artifact", a.Artifacts, b.Artifacts)
	d.datas("with", a.With, b.With)
	d.rollout(a, b)
}

// rollout compares the way in steps of two deployments, or releases.
func (d *differ) rollout(a, b *workflows.Deploy) {
	d.field("goes on with", a.Resume, b.Resume, plainly)
	x, y := a.Expanded(), b.Expanded()
	d.field("steps", workflows.StepWords(x), workflows.StepWords(y), effect{removed: true, changed: lessCareful(x, y)})
	was, is := asks(a.Steps), asks(b.Steps)
	for i := range min(len(was), len(is)) {
		d.at(fmt.Sprintf("%s, step %d", d.place, is[i]+1), func() { d.approval(a.Steps[was[i]].Approval, b.Steps[is[i]].Approval) })
	}
	key := func(m *workflows.Metric) string { return m.Name }
	matched(a.Analysis, b.Analysis, key, d.metric,
		func(m *workflows.Metric) { d.add("metric %s added: passes when %s", m.Name, text(m.Pass)) },
		func(m *workflows.Metric) { d.weaker("metric %s removed (passed when %s)", m.Name, text(m.Pass)) })
}

// asks are the steps that ask people, by their indexes.
func asks(list []*workflows.Step) (at []int) {
	for i, s := range list {
		if s.Approval != nil {
			at = append(at, i)
		}
	}
	return at
}

// lessCareful reports whether steps begin with more traffic than before, look
// or wait for less time in all, or ask people less often.
func lessCareful(a, b []*workflows.Step) bool {
	first := func(list []*workflows.Step) int {
		for _, s := range list {
			if s.Weight > 0 {
				return s.Weight
			}
		}
		return 0
	}
	sum := func(list []*workflows.Step, of func(*workflows.Step) workflows.Duration) (n workflows.Duration) {
		for _, s := range list {
			n += of(s)
		}
		return n
	}
	analyze := func(s *workflows.Step) workflows.Duration { return s.Analyze }
	pause := func(s *workflows.Step) workflows.Duration { return s.Pause }
	return first(b) > first(a) || sum(b, analyze) < sum(a, analyze) || sum(b, pause) < sum(a, pause) || len(asks(b)) < len(asks(a))
}

func (d *differ) metric(a, b *workflows.Metric) {
	d.at(d.place+", metric "+a.Name, func() {
		d.field("query", queryWords(a.Query), queryWords(b.Query), plainly)
		span(d, "time between samples", a.Every, b.Every, false, false, false)
		d.field("pass", a.Pass, b.Pass, guard)
		d.field("fail", a.Fail, b.Fail, opening) // without it what does not pass fails
		if a.Watch != b.Watch {
			d.note(a.Watch, "%s", map[bool]string{true: "is judged through all steps", false: "is no longer judged through all steps"}[b.Watch])
		}
		if a.Failures != b.Failures {
			d.note(b.Failures > a.Failures, "samples that may fail: %d, was %d", b.Failures, a.Failures)
		}
		if was, is := a.MayBeInconclusive(), b.MayBeInconclusive(); was != is {
			d.note(is > was, "samples that may be inconclusive: %d, was %d", is, was)
		}
	})
}

func queryWords(q map[string]string) string {
	var parts []string
	for _, k := range keysOf(q, nil) {
		parts = append(parts, k+" "+q[k])
	}
	return strings.Join(parts, ", ")
}

func (d *differ) approval(a, b *workflows.Approval) {
	d.quorum(a, b)
	d.set(inWords(a.Exclude, excluded), inWords(b.Exclude, excluded), plain("%s may not decide"), weak("exclude removed: %s may decide"))
	d.field("rule", a.Rule, b.Rule, guard)
	d.field("reject", a.Reject, b.Reject, opening)
	d.field("auto", a.Auto, b.Auto, opening)
	d.set(a.Environments, b.Environments, plain("asks what %s requires, too"), plain("no longer asks what %s requires"))
	d.set(a.Binds, b.Binds, plain("%s is part of what is approved"), weak("%s is no longer part of what is approved"))
	span(d, "expires", a.Expires, b.Expires, true, false, false)
	d.remind(a.Remind, b.Remind)
}

func excluded(who string) string {
	switch who {
	case "authors":
		return "authors of the change"
	case "starter":
		return "who started the run"
	}
	return who
}

func (d *differ) remind(a, b *workflows.Remind) {
	x, y := orZero(a), orZero(b)
	span(d, "time between reminders", x.Every, y.Every, false, false, false)
	words := func(e *workflows.Escalate) string {
		if e == nil {
			return ""
		}
		text := e.To + " after " + e.After.String()
		if e.Channel != "" {
			text += " in " + e.Channel
		}
		return text
	}
	d.field("escalation", words(x.Escalate), words(y.Escalate), plainly)
}

// quorum compares the seats of two approvals, exactly.
func (d *differ) quorum(a, b *workflows.Approval) {
	before, after := seatsOf(a.Quorum), seatsOf(b.Quorum)
	x, y := quorumWords(a.Quorum), quorumWords(b.Quorum)
	if x == y {
		return
	}
	weaker := admits(d.after, after, before)
	roles := keysOf(before, after)
	switch {
	case len(after) == 0:
		d.weaker("quorum removed (was %s)", x)
	case len(before) == 0:
		d.add("quorum added: %s", y)
	case len(roles) == 1 && before[roles[0]] > after[roles[0]]:
		d.note(weaker, "quorum lowered from %d to %d × %s", before[roles[0]], after[roles[0]], roles[0])
	case len(roles) == 1:
		d.note(weaker, "quorum raised from %d to %d × %s", before[roles[0]], after[roles[0]], roles[0])
	default:
		d.note(weaker, "quorum changed from %s to %s", x, y)
	}
}

func quorumWords(list []*workflows.Seat) string {
	n := seatsOf(list)
	var parts []string
	for _, role := range keysOf(n, nil) {
		parts = append(parts, fmt.Sprintf("%d × %s", n[role], role))
	}
	return strings.Join(parts, " and ")
}

// seatsOf counts the seats of each role.
func seatsOf(list []*workflows.Seat) map[string]int {
	n := map[string]int{}
	for _, s := range list {
		n[s.Role] += s.Count
	}
	return n
}

// admits reports whether some people can fill the seats of one quorum and not
// those of the other. People count by the roles that they hold, as the Roles
// documents say; a role with groups may be held by anybody, and one that no
// document has too.
func admits(c *workflows.Catalog, fill, other map[string]int) bool {
	kinds := peopleKinds(c, keysOf(fill, other))
	var wanted []string
	for _, role := range keysOf(fill, nil) {
		for range fill[role] {
			wanted = append(wanted, role)
		}
	}
	if len(wanted) > 12 { // more than anybody asks for: each role for itself
		return slices.ContainsFunc(keysOf(other, nil), func(r string) bool { return fill[r] < other[r] })
	}
	chosen := make([]int, len(kinds))
	var choose func(seat, from int) bool
	choose = func(seat, from int) bool {
		if seat == len(wanted) {
			return !fits(kinds, chosen, other)
		}
		if seat > 0 && wanted[seat] != wanted[seat-1] {
			from = 0
		}
		for i := from; i < len(kinds); i++ {
			if !slices.Contains(kinds[i].roles, wanted[seat]) || chosen[i] >= kinds[i].people {
				continue
			}
			chosen[i]++
			if choose(seat+1, i) {
				return true
			}
			chosen[i]--
		}
		return false
	}
	return choose(0, 0)
}

// peopleKind is so many people who hold the same roles.
type peopleKind struct {
	roles  []string
	people int
}

// peopleKinds sorts people by which of some roles they hold.
func peopleKinds(c *workflows.Catalog, roles []string) []peopleKind {
	const many = 1000
	held := map[string][]string{} // user → roles
	var open []string             // held by people whom nobody can count
	for _, role := range roles {
		known := false
		for _, doc := range c.Roles {
			r := doc.Spec.Roles[role]
			if r == nil {
				continue
			}
			known = true
			if len(r.Groups) > 0 {
				open = append(open, role)
			}
			for _, u := range r.Users {
				held[u] = append(held[u], role)
			}
		}
		if !known {
			open = append(open, role)
		}
	}
	counts := map[string]int{}
	byKey := map[string][]string{}
	count := func(roles []string, n int) {
		slices.Sort(roles)
		roles = slices.Compact(roles)
		key := strings.Join(roles, "\x00")
		byKey[key], counts[key] = roles, counts[key]+n
	}
	for _, user := range keysOf(held, nil) {
		count(slices.Clone(held[user]), 1)
	}
	for _, role := range open {
		count([]string{role}, many)
	}
	var kinds []peopleKind
	for _, key := range keysOf(counts, nil) {
		kinds = append(kinds, peopleKind{byKey[key], counts[key]})
	}
	return kinds
}

// fits reports whether the chosen people can fill the seats, each at most one.
func fits(kinds []peopleKind, chosen []int, wanted map[string]int) bool {
	people := map[string][]string{}
	for i, n := range chosen {
		for person := range n {
			for _, role := range kinds[i].roles {
				people[role] = append(people[role], fmt.Sprint(i, person))
			}
		}
	}
	filled, all := quorum.Filled(people, wanted)
	return filled == all
}

func (d *differ) release(a, b *workflows.Release) {
	d.field("flag", a.Flag, b.Flag, plainly)
	d.field("environment", a.Environment, b.Environment, plainly)
	d.rollout((&workflows.Body{Release: a}).Rollout(), (&workflows.Body{Release: b}).Rollout())
}
