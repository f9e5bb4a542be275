package console

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// undoWindow is how long a user can undo an approval before it takes effect.
const undoWindow = 10 * time.Second

// approvalPanel is the data for the panel that shows approvers and their
// decisions, while a run is waiting for them and afterward.
type approvalPanel struct {
	events.WaitReason
	Open     bool
	Said     []events.DecisionView // each user's latest decision
	You      bool                  // the user can approve now
	Unneeded bool                  // the user is eligible, but an approval would not count
	Mine     *events.DecisionView  // the user's latest decision, unless it is stale
	Others   []string              // users that the decision can be delegated to
	Soon     bool                  // Mine is deferred and has not taken effect yet
	Shown    string                // JSON of the values being approved, which the form submits to detect changes
	Attempt  string                // idempotency ID, so that submitting the form twice makes one decision
	Fields   []*inputField         // the inputs of the approval
}

// newApprovalPanel returns the panel for the selected state, or nil if that state
// has no approval.
func newApprovalPanel(v *userRequest, b *runBody) *approvalPanel {
	a := &approvalPanel{}
	visit := 0
	for _, s := range b.Run.Path {
		if s.State == b.State && s.Kind == "approval" {
			visit = s.Visit
		}
	}
	for _, w := range b.Why.Waiting {
		if w.What == events.WaitApproval && w.State == b.State {
			a.WaitReason, a.Open = w, true
		}
	}
	if visit == 0 && !a.Open {
		return nil
	}
	decisionCount := 0
	for _, d := range b.Run.Decisions {
		if d.State != b.State || visit > 0 && d.Visit != visit || d.Decision == events.Escalate || d.Decision == events.NameAuthors {
			continue
		}
		if decisionCount++; visit == 0 && a.Since != nil && d.At.Before(*a.Since) {
			continue // the decision belongs to an earlier canary step
		}
		a.Said = append(slices.DeleteFunc(a.Said, func(old events.DecisionView) bool { return old.By == d.By }), d)
	}
	a.Said = slices.DeleteFunc(a.Said, func(d events.DecisionView) bool { return d.Decision == events.Withdraw })
	if i := slices.IndexFunc(a.Said, func(d events.DecisionView) bool { return d.By == b.Why.You && !d.Stale }); i >= 0 {
		a.Mine = &a.Said[i]
		a.Soon = a.Mine.From != nil && a.Mine.From.After(time.Now())
	}
	a.You = b.Run.Allows(events.ActionApprove)
	for _, p := range a.People {
		if p.User == b.Why.You && !p.Can && p.Code == events.CannotUnneeded {
			a.Unneeded = true
		}
		// A delegate acts with the delegating user's roles.
		if b.Run.Allows(events.ActionDelegate) && p.User != "" && p.User != b.Why.You && (p.Can || p.Code == events.CannotRole || p.Code == events.CannotUnneeded || p.Code == events.CannotPermission) {
			a.Others = append(a.Others, p.User)
		}
	}
	for _, in := range a.Inputs {
		a.Fields = append(a.Fields, newApprovalField(in, a.Values, v))
	}
	bound, _ := json.Marshal(a.Bound) // cannot fail: a map of strings
	a.Shown, a.Attempt = string(bound), fmt.Sprintf("%s-%d-%d", b.State, visit, decisionCount)
	return a
}

// Requirements describes what the approval still needs.
func (a *approvalPanel) Requirements() []string {
	return render.Limit(unmetRequirements(&a.WaitReason), maxListedItems)
}

// UnmetRules returns the expressions of the rules that do not pass yet.
func (a *approvalPanel) UnmetRules() []events.RuleReason {
	rules := slices.DeleteFunc(slices.Clone(a.Rules), func(r events.RuleReason) bool { return r.Seat != nil || r.Value == true || r.Source == "" })
	return rules[:min(len(rules), maxListedItems)]
}

// Ineligible explains why other users cannot approve.
func (a *approvalPanel) Ineligible() []string { return render.Limit(a.Cannot, maxListedItems) }

// BoundValues returns the values that the approval is bound to.
func (a *approvalPanel) BoundValues() (t outputTable) {
	for _, path := range sortedKeys(a.Bound) {
		t.Rows = append(t.Rows, outputRow{path, a.Bound[path]})
	}
	t.Rows, t.Omitted = t.Rows[:min(len(t.Rows), maxOutputRows)], max(0, len(t.Rows)-maxOutputRows)
	return t
}

// maxListedItems limits the requirements and users in the approval panel.
const maxListedItems = 30

// submitDecision sends the decision in the form to the engine. An approval is
// deferred by undoWindow so that it can be undone, unless the request would expire
// first.
func submitDecision(v *userRequest) (string, error) {
	d := events.Decide{ID: "console-" + v.PostFormValue("do") + "-" + v.PostFormValue("id"), Run: v.PathValue("run"), State: v.PostFormValue("state"),
		Comment: strings.TrimSpace(v.PostFormValue("comment")), Content: v.PostFormValue("content")}
	to := runStateURL(d.Run, d.State) + "#decide"
	why, err := queryService[events.WhyView](v, events.VerbWhy, events.GetRun{Run: d.Run})
	if err != nil {
		return "", err
	}
	var open events.WaitReason
	if i := slices.IndexFunc(why.Waiting, func(w events.WaitReason) bool { return w.What == events.WaitApproval && w.State == d.State }); i >= 0 {
		open = why.Waiting[i]
	}
	switch do := v.PostFormValue("do"); do {
	case "approve":
		if d.Inputs, err = submittedApprovalInputs(open.Inputs, v); err != nil {
			return "", err
		}
		if len(d.Inputs) > 0 { // resubmitting with different values must make a new decision
			d.ID = record.Derive(d.ID, toJSON(d.Inputs))
		}
		d.Decision, d.NotBefore = events.Defer, time.Now().Add(undoWindow)
		if open.Until != nil && !d.NotBefore.Before(*open.Until) {
			d.Decision, d.NotBefore = events.Approve, time.Time{}
		}
	case "reject", "changes":
		d.Decision = map[string]string{"reject": events.Reject, "changes": events.RequestChanges}[do]
		if d.Comment == "" {
			return "", httpErrorf(http.StatusUnprocessableEntity, "enter a comment that explains your decision to the authors of the change")
		}
	case "delegate":
		d.Decision, d.To, d.Content = events.Delegate, v.PostFormValue("to"), ""
	case "withdraw":
		d.Decision, d.Content = events.Withdraw, ""
	default:
		return "", httpErrorf(http.StatusBadRequest, "unknown decision %q", do)
	}
	if d.Content != "" && open.Content != "" && d.Content != open.Content {
		return "", httpErrorf(http.StatusConflict, "your decision was not recorded, because the request changed after you loaded the page: %s. Review it and decide again",
			strings.Join(describeBoundChanges(v.PostFormValue("shown"), open.Bound), "; "))
	}
	answer, err := v.callService(events.VerbDecide, d)
	if err != nil && answer.Code == events.CodeConflict { // a denial already says that the user cannot decide
		return to, httpErrorf(httpStatusOf(err), "your decision was not accepted: %v", err)
	}
	return to, err
}

// describeDecision returns the verb phrase that follows the user's name, such as
// "requested changes".
func describeDecision(d events.DecisionView) string {
	switch d.Decision {
	case events.Delegate:
		return "delegated to " + d.To
	case events.Defer:
		return render.Decision(events.Approve)
	}
	return render.Decision(d.Decision)
}

// effectiveTime returns when a deferred approval takes effect. It returns nil for
// other decisions, and for an approval that was deferred only by undoWindow.
func effectiveTime(d events.DecisionView) *time.Time {
	if d.From == nil || d.From.Sub(d.At) <= undoWindow+time.Second { // allow for rounding and clock differences
		return nil
	}
	return d.From
}

// describeBoundChanges lists the values that differ between shown, the JSON that the
// form was rendered with, and current.
func describeBoundChanges(shown string, current map[string]string) (changes []string) {
	before := map[string]string{}
	_ = json.Unmarshal([]byte(shown), &before) // on error, every value counts as new
	all := maps.Clone(before)
	maps.Copy(all, current)
	for _, path := range sortedKeys(all) {
		if was, is := before[path], current[path]; was != is {
			changes = append(changes, fmt.Sprintf("%s changed from %s to %s", path, valueOrNone(was), valueOrNone(is)))
		}
	}
	if len(changes) == 0 {
		return []string{"its content is different"}
	}
	return changes
}

func valueOrNone(text string) string {
	if text == "" {
		return "(none)"
	}
	return text
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
