package run

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// childTaskKind is the kind of the task that represents a child run.
const childTaskKind = "workflow"

// startChild starts a run of another workflow, using the catalog that this run
// started with. The child's ID depends on the visit, so a retried parent gets a new
// child.
func (x *step) startChild(t *Task, c *workflows.Child) {
	if x.parkIfPaused(t) {
		return
	}
	inputs, err := x.childInputs(t, c)
	if err != nil {
		x.endTask(t, events.Failed, nil, &events.TaskError{Code: events.CodeRuleError, Message: err.Error()})
		return
	}
	t.ID = x.taskID(t)
	t.Child = record.Derive("run", "child", t.ID)
	t.Status, t.BeganAt = taskChildRunning, x.now
	x.send(record.Run, t.Child, record.Input{Kind: record.InStart, Start: &record.Start{Run: t.Child, Workflow: c.Name, Inputs: inputs,
		Cause: x.s.Cause, EventAt: x.s.EventAt, Catalog: x.s.Catalog, Parent: x.parentInfo(t)}})
	x.emit(events.ChildStarted, events.Happening{State: t.Path, Kind: childTaskKind, Child: t.Child})
}

// parentInfo returns the information that a child run receives about this run.
func (x *step) parentInfo(t *Task) *record.Parent {
	p := &record.Parent{Run: x.s.ID, Path: t.Path, Task: t.ID, RequestedBy: x.s.starter(), Authors: x.s.Authors, AuthorsSet: x.s.AuthorsSet && !x.needsSkippedHistory()}
	p.Source, p.Starter, p.Opener, p.Declared, p.Ranges = x.s.Source, x.s.Starter, x.s.Opener, x.s.Declared, x.s.Ranges
	if x.s.Core >= coreVersionSources {
		p.Built = x.s.Built
	}
	if x.s.Core >= coreVersionLiveWatch {
		p.Ancestry, p.StartedAt, p.Retried = x.s.Ancestry, x.s.rootStartedAt(), x.s.Retried
	}
	if x.secretMasks() != nil {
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

// inheritFromParent copies the parent's information into a child run. The child has
// the same requester and authors as its parent.
func (x *step) inheritFromParent(p *record.Parent) {
	if p == nil {
		return
	}
	x.s.Parent = new(*p)
	x.s.Parent.Built, x.s.Parent.Ancestry = nil, nil // the run's own state holds these, so do not store them twice
	x.s.Ancestry, x.s.Retried = cloneMap(p.Ancestry), p.Retried
	x.s.RequestedBy, x.s.Starter, x.s.Authors, x.s.AuthorsSet, x.s.Source = p.RequestedBy, p.Starter, p.Authors, p.AuthorsSet, p.Source
	x.s.Built, x.s.Opener, x.s.Declared = cloneMap(p.Built), p.Opener, p.Declared
	x.s.Ranges, x.s.Parent.Ranges = p.Ranges, nil
}

func (x *step) childInputs(t *Task, c *workflows.Child) (record.Values, error) {
	inputs, extra := record.Values{}, x.memberScope(t)
	for _, name := range sortedKeys(c.Inputs) {
		v, err := x.evalTaskInput(name, c.Inputs[name], extra)
		if err != nil {
			return nil, fmt.Errorf("%s, input %q: %w", t.Path, name, err)
		}
		if !record.Plain(v) {
			return nil, fmt.Errorf("%s, input %q: %s is not a valid number", t.Path, name, record.Text(v))
		}
		if v != nil { // an absent optional value is omitted
			inputs[name] = workflows.Normal(v)
		}
	}
	return inputs, nil
}

// childTask returns the task of an unfinished child run, or nil.
func (x *step) childTask(run string) *Task {
	for _, t := range x.s.Tasks {
		if t.Child == run && (t.Status == taskChildRunning || t.Status == taskChildStopping) {
			return t
		}
	}
	return nil
}

// handleChildEnded processes the result of a child run.
func (x *step) handleChildEnded(c *record.ChildEnded) {
	if x.replyIfDuplicate(c.Task, c.Run) {
		return
	}
	t := x.childTask(c.Run)
	if t == nil || t.ID != c.Task {
		x.replyWithoutRecord(events.StatusStale, "", "the run is no longer waiting for this child run")
		return
	}
	x.markProcessed(c.Task, c.Run)
	err := c.Error
	if err == nil && c.Outcome != events.Succeeded {
		err = &events.TaskError{Code: "child_" + c.Outcome, Message: fmt.Sprintf("child run %s %s", c.Run, render.Outcome(c.Outcome))}
	} else if err != nil {
		err = new(*err)
		err.Message = "in child run " + c.Run + ", " + err.Message
	}
	x.mergeChildFacts(t, c)
	outcome, outputs := c.Outcome, c.Outputs
	if fault := x.checkOutputSize(t, outputs); fault != nil {
		outcome, outputs, err = events.Failed, nil, fault
	}
	x.endTask(t, outcome, outputs, err)
}

// mergeChildFacts merges the authors, sources and ancestry that a child run has
// collected.
func (x *step) mergeChildFacts(t *Task, c *record.ChildEnded) {
	for _, path := range sortedKeys(c.Unsaid) {
		setEntry(&x.s.Unsaid, t.Path+"."+path, c.Unsaid[path])
	}
	if c.AuthorsSet {
		x.addAuthors(c.Authors, "")
		x.markDeclared(c.Declared)
	}
	if x.s.Source.Commit == "" {
		x.s.Source = c.Source
	}
	if x.s.Core >= coreVersionSources {
		x.addArtifactSources(c.Built)
	}
	x.addAncestry(c.Ancestry)
	x.addRanges(c.Ranges...)
}

// notifyParent reports the run's result to its parent, if it has one.
func (x *step) notifyParent() {
	p := x.s.Parent
	if p == nil {
		return
	}
	ended := &record.ChildEnded{Run: x.s.ID, Task: p.Task, Outcome: x.s.Outcome, Outputs: x.s.Outputs, Error: x.s.Error,
		Source: x.s.Source, Authors: x.s.Authors, AuthorsSet: x.s.AuthorsSet, Unsaid: x.s.Unsaid, Ancestry: x.s.Ancestry, Declared: x.s.Declared, Ranges: x.s.Ranges}
	if x.s.Core >= coreVersionSources {
		ended.Built = x.s.Built
	}
	x.send(record.Run, p.Run, record.Input{Kind: record.InChildEnded, Child: ended})
}

func (x *step) explainChild(t *Task) events.WaitReason {
	r := events.WaitReason{State: t.Path, What: events.WaitChild, Run: t.Child, Since: timePtr(t.BeganAt), Next: []string{"penstock why " + t.Child}}
	if b := x.bodyAt(t.Path); b != nil && b.Workflow != nil {
		r.Workflow = b.Workflow.Name
	}
	if t.Status == taskChildStopping {
		r.Code = events.WaitCodeStopping
	}
	return r
}
