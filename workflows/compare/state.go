package compare

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/internal/quorum"
)

// diffState compares two states of the same kind.
func (d *differ) diffState(a, b *workflows.State) {
	d.diffBody(&a.Body, &b.Body)
	d.diffParallel(a, b)
	d.diffGate(a.Gate, b.Gate)
	if a.ForEach != nil && b.ForEach != nil {
		d.diffForEach(a.ForEach, b.ForEach)
	}
	if a.Approval != nil && b.Approval != nil {
		d.diffApproval(a.Approval, b.Approval)
	}
	if a.Wait != nil && b.Wait != nil {
		d.diffWait(a.Wait, b.Wait)
	}
	if a.Emit != nil && b.Emit != nil {
		d.diffField("emitted event", a.Emit.Type, b.Emit.Type, neverWeakens)
		d.diffField("event data", a.Emit.Data, b.Emit.Data, neverWeakens)
	}
	d.diffSet(a.Compensate, b.Compensate, neutralFormat("also undoes %s"), weakeningFormat("no longer undoes %s"))
	d.diffField("final", a.Final, b.Final, neverWeakens)
	d.diffField("page", a.Page, b.Page, weakensIfRemoved)
	d.diffTransitions(a, b)
}

// diffBody compares two bodies, which may be of different kinds.
func (d *differ) diffBody(a, b *workflows.Body) {
	if a.Kind() != b.Kind() {
		d.addChange("changed from %s to %s", strings.Join(a.Words(), ", "), strings.Join(b.Words(), ", "))
		return
	}
	d.diffActivity(&a.Activity, &b.Activity)
	if len(a.EnvironmentChoices) == 0 && len(b.EnvironmentChoices) > 0 { // changes of an enum are reported with its input
		d.addWeakening("an input now selects the environment: %s", render.Or(b.EnvironmentChoices))
	}
	d.diffTaskOutputs(a.Doing(), b.Doing())
	switch {
	case a.Deploy != nil:
		d.diffDeploy(a.Deploy, b.Deploy)
	case a.Release != nil:
		d.diffRelease(a.Release, b.Release)
	case a.Workflow != nil:
		d.diffField("child workflow", a.Workflow.Name, b.Workflow.Name, neverWeakens)
		d.diffDataMap("input", a.Workflow.Inputs, b.Workflow.Inputs)
	}
}

func (d *differ) diffActivity(a, b *workflows.Activity) {
	d.diffField("task", a.Task, b.Task, neverWeakens)
	d.diffDataMap("with", a.With, b.With)
	d.diffField("environment", a.Environment, b.Environment, weakensIfRemoved)
	d.diffSet(a.Secrets, b.Secrets, weakeningFormat("receives secret %s"), neutralFormat("no longer receives secret %s"))
	d.diffField("pool", cmp.Or(a.Pool, "default"), cmp.Or(b.Pool, "default"), neverWeakens)
	diffQuantity(d, "startTimeout", a.StartTimeout, b.StartTimeout, true, false, false)
	diffQuantity(d, "timeout", a.Timeout, b.Timeout, true, false, false)
	d.diffRetry("", effectiveRetry(a.Retry), effectiveRetry(b.Retry))
	pairByKey(a.RetryOn, b.RetryOn, describeRetryErrors, func(x, y *workflows.RetryOn) {
		d.diffRetry(" "+describeRetryErrors(x), withRetryDefaults(&x.Retry), withRetryDefaults(&y.Retry))
	},
		func(r *workflows.RetryOn) {
			d.addChange("retryOn added: up to %d attempts %s", r.Attempts, describeRetryErrors(r))
		},
		func(r *workflows.RetryOn) {
			d.addChange("retryOn removed (was up to %d attempts %s)", r.Attempts, describeRetryErrors(r))
		})
	d.diffUndo(a.Undo, b.Undo)
}

// diffTaskOutputs compares the effective outputs of two tasks. If neither lists any,
// changes are reported for the task kind instead.
func (d *differ) diffTaskOutputs(a, b *workflows.Activity) {
	if a.Outputs == nil && b.Outputs == nil {
		return
	}
	x, y := d.before.OutputsOf(a), d.after.OutputsOf(b)
	for _, k := range unionKeys(x, y) {
		d.diffField("output "+k, x[k], y[k], neverWeakens)
	}
}

// effectiveRetry returns r with defaults applied, or nil if it allows only one
// attempt.
func effectiveRetry(r *workflows.Retry) *workflows.Retry {
	if r == nil || r.Attempts < 2 {
		return nil
	}
	return withRetryDefaults(r)
}

func withRetryDefaults(r *workflows.Retry) *workflows.Retry {
	full := *r
	full.Backoff = cmp.Or(full.Backoff, workflows.Duration(2*time.Second))
	full.Rate = cmp.Or(full.Rate, 2)
	full.Max = cmp.Or(full.Max, workflows.Duration(5*time.Minute))
	return &full
}

// describeRetryErrors describes the errors that a retryOn entry matches.
func describeRetryErrors(r *workflows.RetryOn) string {
	var parts []string
	if len(r.Codes) > 0 {
		parts = append(parts, "after "+strings.Join(slices.Sorted(slices.Values(r.Codes)), ", "))
	}
	if r.When != nil {
		parts = append(parts, "when "+fullValue(r.When))
	}
	return strings.Join(parts, " ")
}

// diffRetry compares retry settings. suffix describes the errors that they apply to,
// and is empty for all errors.
func (d *differ) diffRetry(suffix string, a, b *workflows.Retry) {
	switch {
	case a == nil && b == nil:
	case a == nil:
		d.addChange("retry added: up to %d attempts", b.Attempts)
	case b == nil:
		d.addChange("retry removed (was up to %d attempts)", a.Attempts)
	default:
		diffQuantity(d, "attempts"+suffix, a.Attempts, b.Attempts, false, false, false)
		diffQuantity(d, "backoff"+suffix, a.Backoff, b.Backoff, false, false, false)
		d.diffField("backoff rate"+suffix, a.Rate, b.Rate, neverWeakens)
		diffQuantity(d, "maximum backoff"+suffix, a.Max, b.Max, false, false, false)
		if suffix == "" {
			d.diffField("retry condition", a.When, b.When, neverWeakens)
		}
	}
}

func (d *differ) diffUndo(a, b *workflows.Undo) {
	switch {
	case a == nil && b == nil:
	case a == nil:
		d.addChange("undo added: %s", b.Task)
	case b == nil:
		d.addWeakening("undo removed (was %s)", a.Task)
	default:
		d.diffField("undo task", a.Task, b.Task, neverWeakens)
		d.diffDataMap("undo with", a.With, b.With)
		diffQuantity(d, "undo timeout", a.Timeout, b.Timeout, true, false, false)
	}
}

func (d *differ) diffParallel(a, b *workflows.State) {
	for _, name := range unionKeys(a.Parallel, b.Parallel) {
		x, y := a.Parallel[name], b.Parallel[name]
		switch {
		case x == nil && y.Optional:
			d.addChange("optional branch %s added: %s", name, strings.Join(y.Words(), ", "))
		case x == nil: // with minSuccesses, the new branch can make up for one that had to succeed
			d.recordChange(a.MinSuccesses > 0 && b.MinSuccesses == a.MinSuccesses, "branch %s added: %s", name, strings.Join(y.Words(), ", "))
		case y == nil:
			d.addWeakening("branch %s removed (was %s)", name, strings.Join(x.Words(), ", "))
		default:
			d.withPlace(d.place+"."+name, func() {
				d.diffBody(&x.Body, &y.Body)
				d.diffOptional("", x.Optional, y.Optional)
			})
		}
	}
	join := func(s *workflows.State) string {
		if s.Join == "" && s.Parallel != nil {
			return "all"
		}
		return s.Join
	}
	d.diffField("join", join(a), join(b), weakensWhen{changed: join(a) == "all"})
	d.diffField("failFast", a.FailFast, b.FailFast, neverWeakens)
	d.diffMinSuccesses(a.MinSuccesses, b.MinSuccesses)
}

// diffOptional compares the optional key of a branch or a gate condition.
func (d *differ) diffOptional(prefix string, was, is bool) {
	switch {
	case is && !was:
		d.addWeakening("%smade optional", prefix)
	case was && !is:
		d.addChange("%smade required", prefix)
	}
}

// diffMinSuccesses compares two minimums, where 0 means all.
func (d *differ) diffMinSuccesses(was, is int) {
	switch {
	case was == is:
	case was == 0:
		d.addWeakening("minSuccesses added: only %d must succeed instead of all", is)
	case is == 0:
		d.addChange("minSuccesses removed (was %d): all must succeed", was)
	default:
		d.recordChange(is < was, "minSuccesses changed from %d to %d", was, is)
	}
}

func (d *differ) diffGate(a, b []*workflows.Requirement) {
	key := func(r *workflows.Requirement) string { return r.Name }
	pairByKey(a, b, key, func(x, y *workflows.Requirement) {
		d.diffField("gate "+x.Name, x.Require, y.Require, weakensIfRemoved)
		d.diffField("warning of gate "+x.Name, x.Warn, y.Warn, neverWeakens)
		d.diffOptional("gate "+x.Name+" ", x.Optional, y.Optional)
	}, func(r *workflows.Requirement) { d.addChange("gate %s added: %s", r.Name, describeRequirement(r)) },
		func(r *workflows.Requirement) {
			d.recordChange(r.Require != nil, "gate %s removed (was %s)", r.Name, describeRequirement(r))
		})
}

func describeRequirement(r *workflows.Requirement) string {
	if r.Require == nil {
		return "warns when " + formatValue(r.Warn)
	}
	return formatValue(r.Require)
}

func (d *differ) diffForEach(a, b *workflows.ForEach) {
	moreMayFail := a.MinSuccesses > 0 && b.MinSuccesses > 0 && a.Items != nil && len(b.Items)-b.MinSuccesses > len(a.Items)-a.MinSuccesses
	d.diffField("members", describeForEachMembers(a), describeForEachMembers(b), weakensWhen{changed: moreMayFail})
	d.diffField("member key", a.Key, b.Key, neverWeakens)
	d.diffItems(a, b)
	d.diffField("forEach variable", a.As, b.As, neverWeakens)
	if a.Do != nil && b.Do != nil {
		d.diffBody(a.Do, b.Do)
	}
	diffQuantity(d, "maxParallel", a.MaxParallel, b.MaxParallel, true, true, false)
	d.diffField("waves", describeWaves(a.Waves), describeWaves(b.Waves), weakensIfRemoved)
	diffQuantity(d, "wait between waves", orZero(a.Between).Wait, orZero(b.Between).Wait, true, false, true)
	d.diffField("onHold", cmp.Or(a.OnHold, "wait"), cmp.Or(b.OnHold, "wait"), neverWeakens)
	d.diffMinSuccesses(a.MinSuccesses, b.MinSuccesses)
	if a.MinSuccesses > 0 && b.MinSuccesses > 0 { // the default is no limit
		diffQuantity(d, "stopAfterFailures", a.StopAfterFailures, b.StopAfterFailures, true, true, false)
	} else {
		diffQuantity(d, "stopAfterFailures", max(a.StopAfterFailures, 1), max(b.StopAfterFailures, 1), false, true, false)
	}
	d.diffField("failFast", a.FailFast, b.FailFast, neverWeakens)
}

// diffItems compares the fields of the items that both lists have.
func (d *differ) diffItems(a, b *workflows.ForEach) {
	for _, x := range a.Items {
		name := fmt.Sprint(x[a.KeyField()])
		i := slices.IndexFunc(b.Items, func(y map[string]any) bool { return fmt.Sprint(y[b.KeyField()]) == name })
		if i < 0 {
			continue
		}
		d.withPlace(d.place+"."+name, func() {
			for _, field := range unionKeys(x, b.Items[i]) {
				d.diffField(field, x[field], b.Items[i][field], neverWeakens)
			}
		})
	}
}

func describeForEachMembers(f *workflows.ForEach) string {
	if f.Items != nil {
		var names []string
		for _, item := range f.Items {
			names = append(names, fmt.Sprint(item[f.KeyField()]))
		}
		return strings.Join(names, ", ")
	}
	if f.Environments == nil {
		return fullValue(f.In)
	}
	var labels []string
	for _, k := range unionKeys(f.Environments.Labels, nil) {
		labels = append(labels, k+"="+f.Environments.Labels[k])
	}
	return "environments with " + strings.Join(labels, ", ")
}

func describeWaves(w []any) string {
	var parts []string
	if len(w) == 1 && w[0] == "rest" {
		return "" // a single wave of all members is the default
	}
	for _, v := range w {
		parts = append(parts, fmt.Sprint(v))
	}
	return strings.Join(parts, ", ")
}

func (d *differ) diffWait(a, b *workflows.Wait) {
	diffQuantity(d, "wait", a.For, b.For, true, false, true)
	d.diffField("wait until", a.Until, b.Until, neverWeakens)
	d.diffField("awaited event", a.Event, b.Event, neverWeakens)
	d.diffField("event condition", a.When, b.When, weakensIfRemoved)
	diffQuantity(d, "timeout", a.Timeout, b.Timeout, true, false, false)
}

func (d *differ) diffDeploy(a, b *workflows.Deploy) {
	d.diffField("environment", a.Environment, b.Environment, neverWeakens)
	d.diffField("strategy", a.Strategy, b.Strategy, neverWeakens)
	d.diffField("artifact", a.Artifact, b.Artifact, neverWeakens)
	d.diffDataMap("artifact", a.Artifacts, b.Artifacts)
	for _, name := range unionKeys(a.With, b.With) {
		d.diffField("with "+name, a.With[name], b.With[name], weakensWhen{removed: name == "plan"})
	}
	d.diffRollout(a, b)
}

// diffRollout compares the steps and metrics of two deployments or releases.
func (d *differ) diffRollout(a, b *workflows.Deploy) {
	d.diffField("resume", a.Resume, b.Resume, neverWeakens)
	x, y := a.Expanded(), b.Expanded()
	d.diffField("steps", workflows.DescribeSteps(x), workflows.DescribeSteps(y), weakensWhen{removed: true, changed: isRiskierRollout(x, y)})
	was, is := approvalStepIndexes(a.Steps), approvalStepIndexes(b.Steps)
	for i := range min(len(was), len(is)) {
		d.withPlace(fmt.Sprintf("%s, step %d", d.place, is[i]+1), func() { d.diffApproval(a.Steps[was[i]].Approval, b.Steps[is[i]].Approval) })
	}
	key := func(m *workflows.Metric) string { return m.Name }
	pairByKey(a.Analysis, b.Analysis, key, d.diffMetric,
		func(m *workflows.Metric) { d.addChange("metric %s added: passes when %s", m.Name, passCondition(m)) },
		func(m *workflows.Metric) {
			d.addWeakening("metric %s removed (passed when %s)", m.Name, passCondition(m))
		})
}

// approvalStepIndexes returns the indexes of the approval steps.
func approvalStepIndexes(list []*workflows.Step) (at []int) {
	for i, s := range list {
		if s.Approval != nil {
			at = append(at, i)
		}
	}
	return at
}

// isRiskierRollout reports whether steps b start with more traffic than a, analyze
// or pause for less time in total, or have fewer approvals.
func isRiskierRollout(a, b []*workflows.Step) bool {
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
	return first(b) > first(a) || sum(b, analyze) < sum(a, analyze) || sum(b, pause) < sum(a, pause) || len(approvalStepIndexes(b)) < len(approvalStepIndexes(a))
}

func (d *differ) diffMetric(a, b *workflows.Metric) {
	d.withPlace(d.place+", metric "+a.Name, func() {
		d.diffField("query", describeQuery(a.Query), describeQuery(b.Query), neverWeakens)
		d.diffField("compare", a.Compare, b.Compare, weakensWhen{removed: true, changed: true})
		d.diffField("total", a.Total, b.Total, neverWeakens)
		if a.Compare != "" && b.Compare != "" {
			d.diffComparison(a, b)
		}
		diffQuantity(d, "sample interval", a.Every, b.Every, false, false, false)
		d.diffField("pass", a.Pass, b.Pass, weakensIfRemoved)
		d.diffField("fail", a.Fail, b.Fail, weakensIfAdded) // without fail, every sample that does not pass fails
		if a.Watch != b.Watch {
			d.recordChange(a.Watch, "%s", map[bool]string{true: "is evaluated during all steps", false: "is no longer evaluated during all steps"}[b.Watch])
		}
		if a.Failures != b.Failures {
			d.recordChange(b.Failures > a.Failures, "tolerated failed samples changed from %d to %d", a.Failures, b.Failures)
		}
		if was, is := a.MayBeInconclusive(), b.MayBeInconclusive(); was != is {
			d.recordChange(is > was, "tolerated inconclusive samples changed from %d to %d", was, is)
		}
	})
}

func (d *differ) diffComparison(a, b *workflows.Metric) {
	if was, is := a.RequiredRequests(), b.RequiredRequests(); was != is {
		d.recordChange(is < was, "required requests changed from %d to %d", was, is)
	}
	describe := func(m *workflows.Metric) string {
		if m.Warmup == nil {
			return "the default"
		}
		return m.Warmup.String()
	}
	if was, is := describe(a), describe(b); was != is {
		d.recordChange(a.Warmup == nil || b.Warmup == nil || *b.Warmup > *a.Warmup, "warm-up changed from %s to %s", was, is)
	}
}

func passCondition(m *workflows.Metric) string {
	if m.Compare != "" {
		return "the new version is no worse than the old one in " + m.Compare
	}
	return formatValue(m.Pass)
}

func describeQuery(q map[string]string) string {
	var parts []string
	for _, k := range unionKeys(q, nil) {
		parts = append(parts, k+" "+q[k])
	}
	return strings.Join(parts, ", ")
}

func (d *differ) diffApproval(a, b *workflows.Approval) {
	d.diffQuorum(a, b)
	d.diffSet(describeEach(a.Exclude, describeExcluded), describeEach(b.Exclude, describeExcluded), neutralFormat("exclude added: %s cannot decide"), weakeningFormat("exclude removed: %s can decide"))
	d.diffField("rule", a.Rule, b.Rule, weakensIfRemoved)
	d.diffField("reject", a.Reject, b.Reject, weakensIfAdded)
	d.diffField("auto", a.Auto, b.Auto, weakensIfAdded)
	d.diffSet(a.Environments, b.Environments, neutralFormat("also enforces the rules of %s"), neutralFormat("no longer enforces the rules of %s"))
	d.diffSet(a.Binds, b.Binds, neutralFormat("the approval is bound to %s"), weakeningFormat("the approval is no longer bound to %s"))
	diffQuantity(d, "expires", a.Expires, b.Expires, true, false, false)
	d.diffReminders(a.Remind, b.Remind)
	for _, name := range unionKeys(a.Inputs, b.Inputs) {
		d.withPlace(d.place+", input "+name, func() { d.diffInput(a.Inputs[name], b.Inputs[name]) })
	}
}

func describeExcluded(who string) string {
	switch who {
	case "authors":
		return "authors of the change"
	case "starter":
		return "the user who started the run"
	}
	return who
}

func (d *differ) diffReminders(a, b *workflows.Remind) {
	x, y := orZero(a), orZero(b)
	diffQuantity(d, "reminder interval", x.Every, y.Every, false, false, false)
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
	d.diffField("escalation", words(x.Escalate), words(y.Escalate), neverWeakens)
}

// diffQuorum compares the quorums of two approvals.
func (d *differ) diffQuorum(a, b *workflows.Approval) {
	before, after := seatsByRole(a.Quorum), seatsByRole(b.Quorum)
	x, y := describeQuorum(a.Quorum), describeQuorum(b.Quorum)
	if x == y {
		return
	}
	weaker := isWeakerQuorum(d.after, after, before)
	roles := unionKeys(before, after)
	switch {
	case len(after) == 0:
		d.addWeakening("quorum removed (was %s)", x)
	case len(before) == 0:
		d.addChange("quorum added: %s", y)
	case len(roles) == 1 && before[roles[0]] > after[roles[0]]:
		d.recordChange(weaker, "quorum for %s lowered from %d to %d", roles[0], before[roles[0]], after[roles[0]])
	case len(roles) == 1:
		d.recordChange(weaker, "quorum for %s raised from %d to %d", roles[0], before[roles[0]], after[roles[0]])
	default:
		d.recordChange(weaker, "quorum changed from %s to %s", x, y)
	}
}

func describeQuorum(list []*workflows.Seat) string {
	n := seatsByRole(list)
	var parts []string
	for _, role := range unionKeys(n, nil) {
		parts = append(parts, fmt.Sprintf("%s from %s", render.Count(n[role], "approval"), role))
	}
	return render.And(parts)
}

// seatsByRole counts the required approvers of each role.
func seatsByRole(list []*workflows.Seat) map[string]int {
	n := map[string]int{}
	for _, s := range list {
		n[s.Role] += s.Count
	}
	return n
}

// isWeakerQuorum reports whether some set of users can meet quorum fill but not
// quorum other. Users have the roles that the Roles documents give them. A role that
// has groups, or is undefined, may be held by anyone.
func isWeakerQuorum(c *workflows.Catalog, fill, other map[string]int) bool {
	kinds := groupIntoCohorts(c, unionKeys(fill, other))
	var wanted []string
	for _, role := range unionKeys(fill, nil) {
		for range fill[role] {
			wanted = append(wanted, role)
		}
	}
	if len(wanted) > 12 { // too many roles for an exhaustive search, so compare role by role
		return slices.ContainsFunc(unionKeys(other, nil), func(r string) bool { return fill[r] < other[r] })
	}
	chosen := make([]int, len(kinds))
	var choose func(seat, from int) bool
	choose = func(seat, from int) bool {
		if seat == len(wanted) {
			return !meetsQuorum(kinds, chosen, other)
		}
		if seat > 0 && wanted[seat] != wanted[seat-1] {
			from = 0
		}
		for i := from; i < len(kinds); i++ {
			if !slices.Contains(kinds[i].roles, wanted[seat]) || chosen[i] >= kinds[i].size {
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

// cohort is a group of users who have the same roles.
type cohort struct {
	roles []string
	size  int
}

// groupIntoCohorts groups users by which of the given roles they have.
func groupIntoCohorts(c *workflows.Catalog, roles []string) []cohort {
	const many = 1000
	held := map[string][]string{} // user → roles
	var open []string             // roles with an unknown number of holders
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
	for _, user := range unionKeys(held, nil) {
		count(slices.Clone(held[user]), 1)
	}
	for _, role := range open {
		count([]string{role}, many)
	}
	var kinds []cohort
	for _, key := range unionKeys(counts, nil) {
		kinds = append(kinds, cohort{byKey[key], counts[key]})
	}
	return kinds
}

// meetsQuorum reports whether the chosen users of each cohort can fill the seats,
// with one seat per user.
func meetsQuorum(kinds []cohort, chosen []int, wanted map[string]int) bool {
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

func (d *differ) diffRelease(a, b *workflows.Release) {
	d.diffField("flag", a.Flag, b.Flag, neverWeakens)
	d.diffField("environment", a.Environment, b.Environment, neverWeakens)
	d.diffRollout((&workflows.Body{Release: a}).Rollout(), (&workflows.Body{Release: b}).Rollout())
}
