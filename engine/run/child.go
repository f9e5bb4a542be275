package run

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// childKind is the kind of the piece of work that a child run is.
const childKind = "workflow"

// startChild starts a run of another workflow, with the definitions that this one
// was started with, and waits for it. Its id depends on the visit, so that a
// parent that begins again has a new child.
func (x *step) startChild(t *Task, c *workflows.Child) {
	if x.parks(t) {
		return
	}
	inputs, err := x.childInputs(t, c)
	if err != nil {
		x.end(t, events.Failed, nil, &events.TaskError{Code: events.CodeRuleError, Message: err.Error()})
		return
	}
	t.ID = x.taskID(t)
	t.Child = record.Derive("run", "child", t.ID)
	t.Status, t.BeganAt = taskChild, x.now
	x.send(record.Run, t.Child, record.Input{Kind: record.InStart, Start: &record.Start{Run: t.Child, Workflow: c.Name, Inputs: inputs,
		Cause: x.s.Cause, EventAt: x.s.EventAt, Catalog: x.s.Catalog, Parent: x.parentOf(t)}})
	x.emit(events.ChildStarted, events.Happening{State: t.Path, Kind: childKind, Child: t.Child})
}

// parentOf is what a child knows of this run.
func (x *step) parentOf(t *Task) *record.Parent {
	p := &record.Parent{Run: x.s.ID, Path: t.Path, Task: t.ID, RequestedBy: x.s.starter(), Authors: x.s.Authors, AuthorsSet: x.s.AuthorsSet}
	p.Source, p.Starter = x.s.Source, x.s.Starter
	if x.s.Core >= coreOfSources {
		p.Built = x.s.Built
	}
	if x.s.Core >= coreOfVersions {
		p.Ancestry, p.StartedAt, p.Retried = x.s.Ancestry, x.s.rootStartedAt(), x.s.Retried
	}
	if x.masks() != nil {
		p.Keeper = x.s.Keeper()
	}
	if x.s.Parent != nil {
		p.Keys = append(p.Keys, x.s.Parent.Keys...)
		p.Deploys = slices.Clone(x.s.Parent.Deploys)
	}
	for _, d := range x.d.Now.DeploysTo(x.d.Workflow.Ordered()) {
		if !slices.ContainsFunc(p.Deploys, func(envs []string) bool { return slices.Equal(envs, d.Environments) }) {
			p.Deploys = append(p.Deploys, d.Environments)
		}
	}
	if x.s.Key != nil {
		p.Keys = append(p.Keys, x.s.Key.Key)
	}
	return p
}

// inherit takes over what a parent knows. Who asked for the parent has asked
// for its children, and who wrote its change has written theirs.
func (x *step) inherit(p *record.Parent) {
	if p == nil {
		return
	}
	x.s.Parent = new(*p)
	x.s.Parent.Built, x.s.Parent.Ancestry = nil, nil // they are the state's own now
	x.s.Ancestry, x.s.Retried = cloneMap(p.Ancestry), p.Retried
	x.s.RequestedBy, x.s.Starter, x.s.Authors, x.s.AuthorsSet, x.s.Source = p.RequestedBy, p.Starter, p.Authors, p.AuthorsSet, p.Source
	x.s.Built = cloneMap(p.Built)
}

func (x *step) childInputs(t *Task, c *workflows.Child) (record.Values, error) {
	inputs, extra := record.Values{}, x.memberScope(t)
	for _, name := range sortedKeys(c.Inputs) {
		v, err := x.hand(name, c.Inputs[name], extra)
		if err != nil {
			return nil, fmt.Errorf("%s, input %q: %w", t.Path, name, err)
		}
		if !record.Plain(v) {
			return nil, fmt.Errorf("%s, input %q: %s is not a valid number", t.Path, name, record.Text(v))
		}
		if v != nil { // an optional value that is absent is no input
			inputs[name] = workflows.Normal(v)
		}
	}
	return inputs, nil
}

// childOf finds the work that a child run is, as long as it goes on.
func (x *step) childOf(run string) *Task {
	for _, t := range x.s.Tasks {
		if t.Child == run && (t.Status == taskChild || t.Status == taskStopping) {
			return t
		}
	}
	return nil
}

// childEnded takes the end of a run that this one has started.
func (x *step) childEnded(c *record.ChildEnded) {
	if x.repeated(c.Task, c.Run) {
		return
	}
	t := x.childOf(c.Run)
	if t == nil || t.ID != c.Task {
		x.unrecorded(events.StatusStale, "", "the run is no longer waiting for this child run")
		return
	}
	x.once(c.Task, c.Run)
	err := c.Error
	if err == nil && c.Outcome != events.Succeeded {
		err = &events.TaskError{Code: "child_" + c.Outcome, Message: fmt.Sprintf("child run %s %s", c.Run, render.Outcome(c.Outcome))}
	}
	x.learnOfChild(t, c)
	outcome, outputs := c.Outcome, c.Outputs
	if fault := x.tooMuch(t, outputs); fault != nil {
		outcome, outputs, err = events.Failed, nil, fault
	}
	x.end(t, outcome, outputs, err)
}

// learnOfChild takes over what a child run has found out about the change.
func (x *step) learnOfChild(t *Task, c *record.ChildEnded) {
	for _, path := range sortedKeys(c.Unsaid) {
		set(&x.s.Unsaid, t.Path+"."+path, c.Unsaid[path])
	}
	if c.AuthorsSet {
		x.addAuthors(c.Authors, "")
	}
	if x.s.Source.Commit == "" {
		x.s.Source = c.Source
	}
	if x.s.Core >= coreOfSources {
		x.builtOf(c.Built)
	}
	x.addAncestry(c.Ancestry)
}

// tellParent tells the run that waits for this one how it ended.
func (x *step) tellParent() {
	p := x.s.Parent
	if p == nil {
		return
	}
	ended := &record.ChildEnded{Run: x.s.ID, Task: p.Task, Outcome: x.s.Outcome, Outputs: x.s.Outputs, Error: x.s.Error,
		Source: x.s.Source, Authors: x.s.Authors, AuthorsSet: x.s.AuthorsSet, Unsaid: x.s.Unsaid, Ancestry: x.s.Ancestry}
	if x.s.Core >= coreOfSources {
		ended.Built = x.s.Built
	}
	x.send(record.Run, p.Run, record.Input{Kind: record.InChildEnded, Child: ended})
}

func (x *step) whyChild(t *Task) events.WaitReason {
	r := events.WaitReason{State: t.Path, What: events.WaitChild, Run: t.Child, Since: timePtr(t.BeganAt), Next: []string{"penstock why " + t.Child}}
	if b := x.bodyAt(t.Path); b != nil && b.Workflow != nil {
		r.Workflow = b.Workflow.Name
	}
	if t.Status == taskStopping {
		r.Code = events.WaitCodeStopping
	}
	return r
}
