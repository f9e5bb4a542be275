package run

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// Each vote for an approval with inputs carries all of their values, and a vote whose
// values differ from those of another is rejected. So every approver has approved the
// values that the run uses.

// declaredInputs returns the inputs that an approval collects.
func (x *step) declaredInputs(a *Approval) map[string]*workflows.Input {
	if spec := x.approvalSpec(a); spec != nil {
		return spec.Inputs
	}
	return nil
}

// agreedInputs returns the values that a new vote must have, or nil if it can have any.
// voters are the users who gave them, other than except. The values of a reopened
// approval are fixed, because the run may have used them.
func (x *step) agreedInputs(a *Approval, except string) (values record.Values, voters []string) {
	if a.Again {
		return x.s.Collected[a.State], nil
	}
	for i, d := range a.Said {
		if len(d.Inputs) > 0 && d.User != except && isRevocable(a, i) { // includes deferred approvals that do not count yet
			values, voters = d.Inputs, append(voters, d.User)
		}
	}
	return values, voters
}

// readVoteInputs returns the values of a decision, or an error code and reason if they
// are invalid or differ from those of other approvers.
func (x *step) readVoteInputs(a *Approval, d *events.Decide) (values record.Values, code, reason string) {
	declared := x.declaredInputs(a)
	switch approves := d.Decision == events.Approve || d.Decision == events.Defer; {
	case len(d.Inputs) == 0 && (!approves || len(declared) == 0):
		return nil, "", ""
	case !approves:
		return nil, events.CodeInvalid, "inputs can be given only when approving"
	}
	values, problems := readDeclaredInputs("the approval", declared, d.Inputs, true)
	if len(problems) > 0 {
		return nil, events.CodeInvalid, events.DescribeInputErrors(problems) + "; approve in the console, or with " + x.approveCommand(a)
	}
	agreed, voters := x.agreedInputs(a, x.in.By)
	switch {
	case agreed == nil || inputsDigest(agreed) == inputsDigest(values):
		return values, "", ""
	case a.Again:
		return nil, events.CodeConflict, fmt.Sprintf("the run already uses %s; approve with the same values, or reject", render.Inputs(agreed))
	}
	return nil, events.CodeConflict, fmt.Sprintf("%s approved with %s; approve with the same values, or request changes", joinWords(voters), render.Inputs(agreed))
}

// inputsDigest identifies a set of values, whether or not they have been stored.
func inputsDigest(values record.Values) string {
	return valuesDigest(record.Values{"inputs": workflows.Normal(map[string]any(values))})
}

// approvedInputs returns the values that an approval would collect if it completed
// now: those of its votes, or else the defaults. missing names the inputs without one.
func (x *step) approvedInputs(a *Approval) (values record.Values, missing []string) {
	declared := x.declaredInputs(a)
	switch yes := activeDecisions(a.Said, events.Approve, x.now); {
	case len(declared) == 0:
		return nil, nil
	case a.Again:
		return x.s.Collected[a.State], nil
	case len(yes) > 0:
		return yes[0].Inputs, nil
	}
	values, problems := readDeclaredInputs("the approval", declared, nil, false)
	for _, p := range problems {
		missing = append(missing, p.Input)
	}
	return values, missing
}

// withCollected returns the outputs of a state together with the values that it
// collected. It does not modify outputs.
func (s *State) withCollected(state string, outputs map[string]any) map[string]any {
	if len(s.Collected[state]) == 0 {
		return outputs
	}
	all := maps.Clone(s.Collected[state])
	maps.Copy(all, outputs)
	return all
}

// isReplacedByLaterVisit reports whether a completed approval was for values that a
// later visit to its state collects again. Its votes do not cover the new values.
func (x *step) isReplacedByLaterVisit(a *Approval) bool {
	return len(x.declaredInputs(a)) > 0 && a.Visit != x.s.Visits[a.State]
}

// approveCommand returns the command that approves, with a placeholder for each input
// that must be given.
func (x *step) approveCommand(a *Approval) string {
	command, declared := fmt.Sprintf("penstock approve %s %s", x.s.ID, a.State), x.declaredInputs(a)
	agreed, _ := x.agreedInputs(a, "")
	for _, name := range sortedKeys(declared) {
		if in := declared[name]; in.Default == nil || agreed != nil && record.Text(agreed[name]) != record.Text(workflows.Normal(in.Default)) {
			command += " --input " + name + "=" + strings.ToUpper(name)
		}
	}
	return command
}

// explainInputs adds the inputs of an approval to its wait reason.
func (x *step) explainInputs(a *Approval, r *events.WaitReason) {
	if x.s.Redeploy != nil {
		for _, state := range sortedKeys(x.s.Collected) {
			r.Notes = append(r.Notes, fmt.Sprintf("The original run collected %s in %s, which cannot be changed", render.Inputs(x.s.Collected[state]), state))
		}
	}
	declared := x.declaredInputs(a)
	if len(declared) == 0 {
		return
	}
	var inputs []events.InputView
	for _, name := range sortedKeys(declared) {
		in := declared[name]
		inputs = append(inputs, events.InputView{Name: name, Type: in.Type, Pattern: in.Pattern, Enum: in.Enum, Default: in.Default, Description: in.Description})
	}
	path := approvalPath(a, "inputs.")
	slices.SortStableFunc(inputs, func(a, b events.InputView) int { // file order
		return x.d.Workflow.Origin.Place(path+a.Name).Line - x.d.Workflow.Origin.Place(path+b.Name).Line
	})
	agreed, _ := x.agreedInputs(a, "")
	r.Notes = append(r.Notes, render.ApprovalInputs(inputs, agreed))
	if x.forQuery {
		r.Inputs, r.Values = inputs, agreed
	}
}
