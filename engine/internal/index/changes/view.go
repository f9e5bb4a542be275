package changes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Catalogs looks up definitions by digest.
type Catalogs interface {
	ByDigest(digest string) (*workflows.Catalog, error)
}

// View returns the i-th change of the run. parents are the run's ancestors, whose
// approvals and tests also count for the change.
func (r *Run) View(i int, parents []*Run, defs Catalogs) events.Change {
	c := r.Changes[i]
	v, st := c.view, c.state
	v.ID, v.Environment, v.At = fmt.Sprintf("%s/%d", r.ID, i+1), c.environment, c.at.UTC()
	v.EndedAt = utc(v.EndedAt)
	v.Run, v.Workflow, v.Definition, v.Origin, v.Title, v.Outcome = r.ID, r.workflow, r.definition, st.Origin, st.Title, cmp.Or(c.outcome, r.outcome)
	v.StartedBy, v.StartedAt, v.Via, v.Cause, v.Parent, v.Again = r.by, utc(&r.began), r.via, r.cause, r.Parent, c.again
	v.Authors = st.NamedAuthors()
	if c.undone {
		v.Result = "undone"
	}
	source := st.Source
	if s, ok := st.Built[events.ArtifactDigest(v.Artifact)]; ok {
		source = s
	}
	flag, in, ok := workflows.CutFlagPlace(c.environment)
	if ok { // a flag has no source commit
		v.Flag, v.Environment, source = flag, in, record.Source{}
	}
	v.Repository, v.Commit = source.Repository, source.Commit
	if d := c.entry.previous; d != nil && !ok {
		v.Previous = d.Artifact
		v.Rollback = c.again != nil && d.Run != r.ID && d.At > r.Started.UnixMilli()
	}
	if st.Redeploy != nil {
		describeRedeploy(st, &v)
	}
	v.Glass = st.GlassOf(c.environment, c.at.UnixMilli())
	all := slices.Concat(parents, []*Run{r})
	for _, from := range all {
		from.addVotes(c, &v)
		from.addTestResults(c.at, &v)
		v.Rules = append(v.Rules, from.gatesBefore(c.at, defs)...)
	}
	v.Rules = append(v.Rules, rulesOf(c.entry.rules, c.entry.catalog, defs)...)
	return v
}

// describeRedeploy marks a change as a rollback or restart. For a restart, it also
// adds the approvals carried over from an earlier run, which have no events in this
// run's records.
func describeRedeploy(st *run.State, v *events.Change) {
	r := st.Redeploy
	v.Rollback, v.Restart, v.Reason = r.Kind == events.KindRollback, r.Kind == events.KindRestart, r.Reason
	for _, a := range r.Artifacts {
		if run.SameArtifact(a.Ref, v.Artifact) {
			v.Repository, v.Commit = a.Source.Repository, a.Source.Commit
		}
	}
	for _, approval := range st.Given {
		for i, d := range approval.Said {
			changed := slices.ContainsFunc(approval.Said[i+1:], func(later run.Decision) bool {
				return later.User == d.User && later.Decision != events.Escalate
			})
			if !d.Kept || approval.Stale || d.Stale || d.Lapsed != "" || changed || d.Decision != events.Approve && d.Decision != events.Defer {
				continue
			}
			v.Approvals = append(v.Approvals, events.DecisionView{By: d.User, Roles: d.Roles, Inputs: d.Inputs, Decision: d.Decision, At: time.UnixMilli(d.At).UTC(),
				Comment: d.Comment, Via: d.Via, State: approval.State, Kept: true})
		}
	}
}

func utc(t *time.Time) *time.Time {
	if t == nil {
		return nil
	}
	return new(t.UTC())
}

// addVotes adds the approvals and objections that apply to a change.
func (r *Run) addVotes(c *Change, v *events.Change) {
	beforeEnd := func(seq uint64) bool { return seq > 0 && (c.endSeq == 0 || seq <= c.endSeq) }
	for i, s := range r.votes {
		s.Stale = beforeEnd(s.staleSeq)
		if v.EndedAt != nil && s.At.After(*v.EndedAt) || len(s.environments) > 0 && !slices.Contains(s.environments, c.environment) {
			continue
		}
		if s.Decision == events.Reject || s.Decision == events.RequestChanges {
			v.Objections = append(v.Objections, s.DecisionView)
		}
		later := slices.ContainsFunc(r.votes[i+1:], func(l vote) bool {
			return l.By == s.By && l.State == s.State && l.Decision != events.Escalate && (v.EndedAt == nil || !l.At.After(*v.EndedAt))
		})
		if (s.Decision == events.Approve || s.Decision == events.Defer) && !later && !beforeEnd(s.voidSeq) && !s.Stale {
			v.Approvals = append(v.Approvals, s.DecisionView)
		}
	}
}

// addTestResults sums the latest test result of each path up to the given time.
func (r *Run) addTestResults(before time.Time, v *events.Change) {
	latest := map[string]events.Tests{}
	for _, t := range r.tests {
		if !t.at.After(before) {
			latest[t.state] = t.Tests
		}
	}
	for _, t := range latest {
		if v.Tests == nil {
			v.Tests = &events.Tests{}
		}
		v.Tests.Passed, v.Tests.Failed, v.Tests.Skipped = v.Tests.Passed+t.Passed, v.Tests.Failed+t.Failed, v.Tests.Skipped+t.Skipped
	}
}

// gatesBefore returns the latest result of each gate rule up to the given time.
func (r *Run) gatesBefore(before time.Time, defs Catalogs) []events.RuleView {
	var lines []record.Decision
	for _, g := range r.gates {
		if !g.at.After(before) {
			lines = append(lines, g.Decision)
		}
	}
	return rulesOf(lines, r.catalog, defs)
}

// rulesOf returns rule results with their names and definitions. If a rule was
// evaluated more than once, the last result is used.
func rulesOf(list []record.Decision, catalog string, defs Catalogs) (rules []events.RuleView) {
	cat, err := defs.ByDigest(catalog)
	if err != nil { // without the definitions, the rule results can still be shown from the record
		cat = &workflows.Catalog{}
	}
	for _, d := range list {
		name, digest := ruleName(cat, d)
		rule := events.RuleView{Of: d.Of, Name: name, Definition: digest, Held: d.Value == true}
		if i := slices.IndexFunc(rules, func(o events.RuleView) bool { return o.Of == rule.Of && o.Name == rule.Name }); i >= 0 {
			rules[i] = rule
			continue
		}
		rules = append(rules, rule)
	}
	return rules
}

// ruleName returns the name of a rule and the digest of its definition. An unnamed
// rule is identified by its expression.
func ruleName(cat *workflows.Catalog, d record.Decision) (name, digest string) {
	kind, of, _ := strings.Cut(d.Of, "/")
	var rules []*workflows.Rule
	switch kind {
	case workflows.KindEnvironment:
		if e := cat.Environments[of]; e != nil {
			rules, digest = e.Spec.Require, e.Origin.Digest
		}
	case workflows.KindPolicy:
		if p := cat.Policies[of]; p != nil {
			rules, digest = p.Spec.Require, p.Origin.Digest
		}
	case workflows.KindWorkflow:
		if w := cat.Workflows[of]; w != nil {
			return gateRuleName(w, d), w.Origin.Digest
		}
	}
	for _, r := range rules {
		if r.Expression.Source == d.Source {
			return r.Name, digest
		}
	}
	return strings.TrimSpace(d.Source), digest
}

// gateRuleName returns the name of a gate rule, prefixed with its state.
func gateRuleName(w *workflows.Workflow, d record.Decision) string {
	state, _, _ := strings.Cut(strings.TrimPrefix(d.Rule, "spec.states."), ".gate[")
	if st := w.Spec.States[state]; st != nil {
		for _, g := range st.Gate {
			if g.Require != nil && g.Require.Source == d.Source {
				return state + ": " + g.Name
			}
		}
	}
	return state + ": " + strings.TrimSpace(d.Source)
}
