package run

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Run statuses shown to users.
const (
	StatusRunning = "running"
	StatusWaiting = "waiting" // waiting for a user to act
	StatusDone    = "done"
)

// Status returns whether a run is running, waiting for a user, or done.
func (s *State) Status() string {
	switch {
	case s.Done():
		return StatusDone
	case s.Open != nil, s.Held != nil, s.Paused != nil, slices.ContainsFunc(s.Tasks, func(t *Task) bool { return t.Status == taskPoolDenied }):
		return StatusWaiting
	}
	return StatusRunning
}

// View returns the list view of a run. records is the version of its last record.
func View(s *State, records int64) events.RunView {
	v := events.RunView{ID: s.ID, Workflow: s.Workflow, Definition: s.Def, Title: s.Title, Status: s.Status(),
		State: s.At, RequestedBy: s.starter(), Authors: s.NamedAuthors(), StartedAt: fromMillis(s.StartedAt), EndedAt: timePtr(s.EndedAt),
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

// decisionViews returns the decisions on the completed approvals and on the open
// one.
func (s *State) decisionViews() (list []events.DecisionView) {
	asked := s.Given
	if s.Open != nil {
		asked = append(slices.Clone(asked), s.Open)
	}
	for _, a := range asked {
		for _, d := range a.Said {
			list = append(list, events.DecisionView{By: d.User, Roles: d.Roles, Decision: d.Decision, At: fromMillis(d.At), Comment: d.Comment, Via: d.Via,
				State: a.State, Visit: a.Visit, To: d.To, From: timePtr(d.NotBefore), Stale: d.Stale, Inputs: d.Inputs})
		}
	}
	return list
}

// originOf returns where a workflow came from, or nil if that is unknown.
func originOf(o workflows.Origin) *events.Origin {
	if o.Source == "" && o.Commit == "" {
		return nil
	}
	return &events.Origin{Source: o.Source, File: o.Pos.File, Commit: o.Commit, Author: o.Author}
}

// Details returns the view of a run with its inputs, path and tasks.
func Details(d Definitions, s *State, records, now int64) events.RunView {
	v := View(s, records)
	v.Inputs, v.Outputs, v.Decisions = s.Inputs, s.Outputs, s.decisionViews()
	for _, p := range s.Path {
		st := events.Step{State: p.State, Visit: p.Visit, Outcome: p.Outcome, EnteredAt: fromMillis(p.In), LeftAt: timePtr(p.Out), Error: p.Error}
		if out, ok := s.Values[p.State].(map[string]any); ok && p.Visit == s.Visits[p.State] {
			st.Outputs = out
		}
		if p.Visit == s.Visits[p.State] {
			st.Outputs = s.withCollected(p.State, st.Outputs)
		}
		v.Path = append(v.Path, st)
	}
	for _, t := range s.Tasks {
		v.Tasks = append(v.Tasks, events.TaskView{ID: t.ID, State: t.Path, Kind: t.Kind, Attempt: t.Attempt, Status: t.Status,
			Outcome: t.Outcome, Worker: t.Worker, Child: t.Child, StartedAt: timePtr(t.BeganAt), Error: t.Error})
	}
	v.Waiting, v.Untold, v.Glass = Why(d, s, now), s.undeliveredNotifications(now), overrideViews(d, s)
	v.Signatures = (&step{d: d.For(s), s: s}).workflowSignatureViews()
	return v
}

// Summary returns the parts of the state that are stored in the record header.
func (s *State) Summary() record.Summary {
	sum := record.Summary{Due: s.NextDeadline(), Busy: s.isBusy(), Workflow: s.Workflow, Status: s.Status(), Started: s.StartedAt, Listen: s.Listens()}
	if s.Done() {
		sum.Outcome = s.Outcome
	}
	sum.Untold = len(s.Untold) > 0 || slices.ContainsFunc(s.Tasks, func(t *Task) bool { return t.Note != nil && t.Error != nil })
	sum.Review = s.reviewStatus()
	if s.Parent != nil {
		sum.Parent = s.Parent.Run
	}
	return sum
}

// isBusy reports whether a new partition owner must load the run's state, because
// messages await a response or tasks are queued or running.
func (s *State) isBusy() bool {
	return len(s.Outbox) > 0 || slices.ContainsFunc(s.Tasks, func(t *Task) bool {
		return t.Status == taskQueued || t.Status == taskRunning || t.Status == taskCancelling
	})
}
