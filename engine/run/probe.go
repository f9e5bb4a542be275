package run

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Probe evaluates two sets of rules against one recorded run. It replays records with
// the definitions that they were written with, and evaluates both sets wherever the
// step evaluates its own rules. It is the core of penstock backtest.
type Probe struct {
	// Outputs returns the outputs of a state as the record with this version has them.
	// Later records may have pruned them.
	Outputs func(version int64, state string) any
	// Ran returns how long an artifact had been live in an environment at a time, which
	// is negative if it had not succeeded there. It is used if the run did not ask.
	Ran func(environment, artifact string, at int64) (d time.Duration, known bool)
	// Checks holds the results, in the order in which the run reached them.
	Checks []*ProbeCheck

	rules [2]ProbeRules
	votes [2]map[string]*probeVotes // by approval
	// groups holds the voters' login groups, which may have roles only in the probed rules.
	groups [2]map[string][]string
}

// ProbeRules is one set of rules for a Probe.
type ProbeRules struct {
	// Definitions are those of the record, with the rules replaced.
	Definitions
	// Declared is the workflow that the gates and approvals were taken from.
	Declared *workflows.Workflow
	// MayRead reports whether rules may be evaluated for an environment.
	MayRead func(environment string) bool
}

// ProbeCheck is a gate, an approval or an entry into an environment.
type ProbeCheck struct {
	State string
	// Clauses has the rules of each set that do not pass. Their Result is
	// events.BacktestBlocked or events.BacktestUnknown.
	Clauses [2][]events.BacktestClause

	key     string
	settled [2]bool // later evaluations cannot change the result
}

// probeVotes holds the decisions that one set of rules accepts for an approval.
type probeVotes struct {
	said    []Decision
	content string // the recorded content that they are about
}

// Replay repeats the step that produced r and evaluates both sets of rules. Records
// must be given in order, and those without a gate, an approval or an entry may be
// left out. It returns an error if this version of the core does not repeat the step.
func (p *Probe) Replay(recorded Definitions, rules [2]ProbeRules, prev *State, r *record.Record) (err error) {
	defer func() {
		if fault := recover(); fault != nil { // a damaged state can violate the core's assumptions
			err = fmt.Errorf("record %d cannot be replayed: %v", r.V, fault)
		}
	}()
	p.rules = rules
	again := stepWithProbe(recorded, prev, r.V, r.In, r.T, p)
	if !slices.Equal(probedEvents(again.Events), probedEvents(r.Events)) {
		return fmt.Errorf("record %d was written by core version %d and replays differently", r.V, r.Core)
	}
	return nil
}

// probedEvents returns the types and outcomes of the events that a probe depends on.
func probedEvents(emitted []record.Emitted) (list []string) {
	for _, e := range emitted {
		switch e.Type {
		case events.GateEvaluated, events.ApprovalClosed, events.EnvironmentGranted:
			list = append(list, e.Type, e.Data.Outcome)
		}
	}
	return list
}

// isProbed reports whether the step is being probed and is deciding, not explaining.
func (x *step) isProbed() bool { return x.probe != nil && !x.dryRun }

// check returns the check with a key, adding it if it is new.
func (p *Probe) check(key, state string) *ProbeCheck {
	for _, c := range slices.Backward(p.Checks) {
		if c.key == key {
			return c
		}
	}
	p.Checks = append(p.Checks, &ProbeCheck{key: key, State: state})
	return p.Checks[len(p.Checks)-1]
}

// stepFor returns a step that sees the state of x under the i-th set of rules.
func (p *Probe) stepFor(x *step, i int) *probeStep {
	s := x.s.clone()
	s.Labels = p.rules[i].Declared.Metadata.Labels
	if p.groups[i] != nil {
		s.Groups = maps.Clone(p.groups[i])
	}
	y := &probeStep{&step{ctx: x.ctx, d: p.rules[i].For(s), s: s, in: x.in, credential: x.credential, now: x.now, dryRun: true, forQuery: true}, p, p.rules[i]}
	y.in.Deployed = nil
	for n, a := range s.Given {
		s.Given[n] = p.approvalFor(x, y, i, a)
	}
	if s.Open != nil {
		s.Open = p.approvalFor(x, y, i, x.s.Open)
	}
	return y
}

// votesOn returns the decisions that the i-th set of rules accepts for an approval.
func (p *Probe) votesOn(i int, a *Approval) *probeVotes {
	key := probeKey(a)
	v := p.votes[i][key]
	if v == nil {
		v = &probeVotes{a.clone().Said, a.Content}
		setEntry(&p.votes[i], key, v)
	}
	if v.content != a.Content {
		v.content = a.Content
		for n := range v.said {
			v.said[n].Stale = v.said[n].Stale || dependsOnContent(v.said[n])
		}
	}
	return v
}

// probeKey identifies an approval within its run.
func probeKey(a *Approval) string {
	if a.Implicit {
		return fmt.Sprint("implicit ", a.key(), " ", a.AskedAt)
	}
	return fmt.Sprint("approval ", a.key(), " ", a.Of, " ", a.Step)
}

// approvalFor returns a recorded approval as it would be under the i-th set of rules.
func (p *Probe) approvalFor(x *step, y *probeStep, i int, recorded *Approval) *Approval {
	a := new(*recorded)
	a.Said, a.Expires = p.votesOn(i, recorded).said, 0
	a = a.clone()
	if spec := y.approvalSpec(a); spec != nil && a.Step == 0 {
		a.Envs = y.stableEnvNames(spec.Environments...)
	}
	if content, _ := x.approvalContent(recorded); content == recorded.Content { // otherwise it is stale under any rules
		a.Content, a.Bound = y.approvalContent(a)
	}
	return a
}

// observeDecision submits a user's decision under both sets of rules, which may accept
// one that was denied, or deny one that was accepted.
func (p *Probe) observeDecision(x *step, d *events.Decide) {
	for i := range p.rules {
		y, copied := p.stepFor(x, i), *d
		if d.Content == x.s.Open.Content {
			copied.Content = y.s.Open.Content
		}
		y.handleDecision(&copied)
		p.votesOn(i, x.s.Open).said, p.groups[i] = y.s.Open.Said, y.s.Groups
	}
}

// observeGate evaluates the gate of a state whose branches have succeeded.
func (p *Probe) observeGate(x *step, state string) {
	c := p.check(fmt.Sprint("gate ", state, " ", x.s.Visit), state)
	for i := range p.rules {
		c.Clauses[i] = p.stepFor(x, i).gateClauses(state)
	}
}

// observeApproval evaluates the open approval. Under each set of rules, the approval
// ends at the first moment at which it is complete, rejected or expired.
func (p *Probe) observeApproval(x *step) {
	a := x.s.Open
	if a.guardsEntry() {
		for _, t := range x.s.Tasks {
			if t.Status == taskAwaitingEnv && slices.Contains(a.Envs, t.Env) {
				p.observeEntry(x, t, false)
			}
		}
		return
	}
	c := p.check(probeKey(a), a.State)
	for i := range p.rules {
		if !c.settled[i] {
			c.Clauses[i], c.settled[i] = p.stepFor(x, i).approvalClauses(c.Clauses[i])
		}
	}
}

// observeEntry evaluates the rules for a task that waits for its environment or is
// entering it. The rules must pass on entry, whatever their earlier results were.
func (p *Probe) observeEntry(x *step, t *Task, entering bool) {
	if t.Env == "" || t.Of != "" || x.isUndo(t) {
		return
	}
	c := p.check(fmt.Sprint("entry ", t.Env, " ", t.Path, " ", x.s.Visit, " ", x.s.Ends), t.Path)
	for i := range p.rules {
		if entering || !c.settled[i] {
			c.Clauses[i] = p.stepFor(x, i).entryClauses(t.Env)
			c.settled[i] = len(c.Clauses[i]) == 0
		}
	}
}
