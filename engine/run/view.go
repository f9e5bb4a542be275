package run

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Statuses of a run, for people.
const (
	StatusRunning = "running"
	StatusWaiting = "waiting" // for people
	StatusDone    = "done"
)

// Status tells whether a run runs, waits for people or has ended.
func (s *State) Status() string {
	switch {
	case s.Done():
		return StatusDone
	case s.Open != nil, s.Held != nil, s.Paused != nil, slices.ContainsFunc(s.Tasks, func(t *Task) bool { return t.Status == taskBarred }):
		return StatusWaiting
	}
	return StatusRunning
}

// View is a run in a list; records is the version of its last record.
func View(s *State, records int64) events.RunView {
	v := events.RunView{ID: s.ID, Workflow: s.Workflow, Definition: s.Def, Title: s.Title, Status: s.Status(),
		State: s.At, RequestedBy: s.starter(), Authors: s.Authors, StartedAt: at(s.StartedAt), EndedAt: timePtr(s.EndedAt),
		Records: records, Cause: s.Cause, Origin: s.Origin}
	if s.Done() {
		v.Outcome, v.Message, v.End = s.Outcome, s.Message, new(s.endReason())
	}
	if s.Parent != nil {
		v.Parent = s.Parent.Run
	}
	if s.Redeploy != nil {
		v.Redeploy, v.Reason = s.Redeploy.Kind, s.Redeploy.Reason
	}
	return v
}

// decisions are what people said on the approvals that were given, and on the one
// that is open.
func (s *State) decisions() (list []events.DecisionView) {
	asked := s.Given
	if s.Open != nil {
		asked = append(slices.Clone(asked), s.Open)
	}
	for _, a := range asked {
		for _, d := range a.Said {
			list = append(list, events.DecisionView{By: d.User, Roles: d.Roles, Decision: d.Decision, At: at(d.At), Comment: d.Comment, Via: d.Via,
				State: a.State, Visit: a.Visit, To: d.To, From: timePtr(d.NotBefore), Stale: d.Stale})
		}
	}
	return list
}

// originOf is where a workflow came from; nil where nobody said.
func originOf(o workflows.Origin) *events.Origin {
	if o.Source == "" && o.Commit == "" {
		return nil
	}
	return &events.Origin{Source: o.Source, File: o.Pos.File, Commit: o.Commit, Author: o.Author}
}

// Details is a run with its inputs, path and tasks.
func Details(d Definitions, s *State, records, now int64) events.RunView {
	v := View(s, records)
	v.Inputs, v.Outputs, v.Decisions = s.Inputs, s.Outputs, s.decisions()
	for _, p := range s.Path {
		st := events.Step{State: p.State, Visit: p.Visit, Outcome: p.Outcome, EnteredAt: at(p.In), LeftAt: timePtr(p.Out), Error: p.Error}
		if out, ok := s.Values[p.State].(map[string]any); ok && p.Visit == s.Visits[p.State] {
			st.Outputs = out
		}
		v.Path = append(v.Path, st)
	}
	for _, t := range s.Tasks {
		v.Tasks = append(v.Tasks, events.TaskView{ID: t.ID, State: t.Path, Kind: t.Kind, Attempt: t.Attempt, Status: t.Status,
			Outcome: t.Outcome, Worker: t.Worker, Child: t.Child, StartedAt: timePtr(t.BeganAt), Error: t.Error})
	}
	v.Waiting, v.Untold, v.Glass = Why(d, s, now), s.untold(now), glassFor(d, s)
	return v
}

// Summary is what stands of the state in the head of its record.
func (s *State) Summary() record.Summary {
	sum := record.Summary{Due: s.NextDeadline(), Busy: s.busy(), Workflow: s.Workflow, Status: s.Status(), Started: s.StartedAt, Listen: s.Listens()}
	if s.Done() {
		sum.Outcome = s.Outcome
	}
	sum.Untold = len(s.Untold) > 0 || slices.ContainsFunc(s.Tasks, func(t *Task) bool { return t.Note != nil && t.Error != nil })
	sum.Review = s.unreviewed()
	if s.Parent != nil {
		sum.Parent = s.Parent.Run
	}
	return sum
}

// busy reports whether whoever takes the run over must know its state:
// messages wait for an answer, or tasks are with workers or on their way.
func (s *State) busy() bool {
	return len(s.Outbox) > 0 || slices.ContainsFunc(s.Tasks, func(t *Task) bool {
		return t.Status == taskQueued || t.Status == taskRunning || t.Status == taskCancelling
	})
}
