package console

import (
	"net/url"
	"slices"
	"sync"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// pendingApproval is a run that is waiting for the user, with the details needed to
// approve it from the home page.
type pendingApproval struct {
	events.RunView
	Approval *approvalPanel
	Need     string
	Said     string
	Facts    []approvalFact
	Unusual  bool // the user must open the run before approving it
}

// maxDetailedApprovals is the maximum number of runs for which the home page loads
// approval details.
const maxDetailedApprovals = 8

// loadPendingApprovals returns a pendingApproval for each run and fills in the
// first ones concurrently.
func (v *userRequest) loadPendingApprovals(runs []events.RunView) []*pendingApproval {
	all := make([]*pendingApproval, len(runs))
	var wg sync.WaitGroup
	for i, r := range runs {
		all[i] = &pendingApproval{RunView: r, Need: render.Sentence(statusReason(r)), Unusual: true}
		if i < maxDetailedApprovals {
			wg.Go(func() { v.loadApprovalDetails(all[i]) })
		}
	}
	wg.Wait()
	return all
}

// loadApprovalDetails fills in the approval, decisions and facts of a. It leaves a
// unchanged if the run cannot be read.
func (v *userRequest) loadApprovalDetails(a *pendingApproval) {
	run, why := tryQueryRun[events.RunView](v, events.VerbGet, a.ID), tryQueryRun[events.WhyView](v, events.VerbWhy, a.ID)
	if run == nil || why == nil {
		return
	}
	b := runBody{Run: *run, Why: *why}
	i := slices.IndexFunc(b.Why.Waiting, func(w events.WaitReason) bool { return w.What == events.WaitApproval })
	if i < 0 {
		return
	}
	b.State = b.Why.Waiting[i].State
	if a.Approval = newApprovalPanel(v, &b); a.Approval == nil {
		return
	}
	w := a.Approval.WaitReason
	a.Need = describeWait(w)[0] // the rest is shown as facts or on the run's page
	a.Unusual = len(b.Run.Glass) > 0 || w.Content == ""
	a.Said = "No decisions yet."
	var approved []string
	for _, d := range a.Approval.Said {
		if d.Decision != events.Approve && d.Decision != events.Defer || d.Stale {
			a.Unusual = true // a user requested changes or approved different content
			continue
		}
		approved = append(approved, d.By)
	}
	if len(approved) > 0 {
		a.Said = render.And(approved) + " approved."
	}
	results := loadResults(v, a.ID, true)
	if c := b.Commit(); c != "" && len(results.commitFacts()) == 0 {
		a.Facts = append(a.Facts, approvalFact{Icon: "commit", Text: "commit " + shortID(c)})
		if len(b.Run.Authors) > 0 {
			a.Facts[0].Text += " by " + render.And(render.Limit(b.Run.Authors, 4))
		}
	}
	a.Facts = append(a.Facts, approvalFacts(&w, results)...)
	if len(w.Inputs) > 0 {
		a.Facts = append(a.Facts, approvalFact{Icon: "person", Text: render.ApprovalInputs(w.Inputs, w.Values)})
	}
	// Inputs and the diffs of plans are only on the run's page.
	a.Unusual = a.Unusual || len(w.Inputs)+len(w.Plans) > 0 || slices.ContainsFunc(a.Facts, approvalFact.needsAttention)
}

// Soon reports whether the user has approved and can still undo the approval.
func (a *pendingApproval) Soon() bool {
	return a.Approval != nil && a.Approval.Mine != nil && a.Approval.Soon
}

// decideFromHome submits a decision from the home page and redirects back to it. The
// URL lists the runs that were just approved, so that the page can offer Undo.
func decideFromHome(v *userRequest) (string, error) {
	if _, err := submitDecision(v); err != nil {
		return "", err
	}
	approved := slices.DeleteFunc(v.URL.Query()["approved"], func(id string) bool { return id == v.PathValue("run") })
	if v.PostFormValue("do") == "approve" {
		approved = append(approved, v.PathValue("run"))
	}
	if len(approved) == 0 {
		return "/", nil
	}
	return "/?" + url.Values{"approved": approved[max(0, len(approved)-maxDetailedApprovals):]}.Encode(), nil
}
