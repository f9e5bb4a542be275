package console

import (
	"fmt"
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

// approvalFact is one line of information about the change to approve, such as its
// test results.
type approvalFact struct{ Icon, Class, Text string }

// maxDetailedApprovals is the maximum number of runs for which the home page loads
// approval details.
const maxDetailedApprovals = 12

// loadPendingApprovals returns a pendingApproval for each run and fills in the
// first ones concurrently. envs is the current state of all environments.
func (v *userRequest) loadPendingApprovals(runs []events.RunView, envs []events.EnvironmentView) []*pendingApproval {
	all := make([]*pendingApproval, len(runs))
	var wg sync.WaitGroup
	for i, r := range runs {
		all[i] = &pendingApproval{RunView: r, Need: render.Sentence(statusReason(r)), Unusual: true}
		if i < maxDetailedApprovals {
			wg.Go(func() { v.loadApprovalDetails(all[i], envs) })
		}
	}
	wg.Wait()
	return all
}

// loadApprovalDetails fills in the approval, decisions and facts of a. It leaves a
// unchanged if the run cannot be read.
func (v *userRequest) loadApprovalDetails(a *pendingApproval, envs []events.EnvironmentView) {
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
	a.Need = render.Sentence(render.Wait(&w, serverClock())[0]) // use only the first sentence; warnings are shown separately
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
	for _, warning := range w.Warnings {
		a.addFact(true, "warn", warning)
	}
	if len(w.Inputs) > 0 {
		a.addFact(false, "person", render.ApprovalInputs(w.Inputs, w.Values))
		a.Unusual = true // the form is only on the run's page
	}
	for _, p := range w.Plans {
		a.addFact(p.Deleted > 0, "commit", render.Plan(p))
		a.Unusual = true // the diffs are only on the run's page
	}
	a.addCommitFacts(v, &b)
	a.addCheckFacts(v, &b, envs)
}

func (a *pendingApproval) addFact(bad bool, icon, text string) {
	f := approvalFact{icon, "", text}
	if icon == "check" {
		f.Class = "good"
	}
	if bad {
		f.Icon, f.Class, a.Unusual = "warn", "bad", true
	}
	a.Facts = append(a.Facts, f)
}

// addCommitFacts adds a summary of the changes that the run would deploy.
func (a *pendingApproval) addCommitFacts(v *userRequest, b *runBody) {
	changes, _ := queryService[events.Changes](v, events.VerbChanges, events.AskChanges{Run: a.ID})
	for _, c := range changes.Changes {
		if !slices.Contains(a.Approval.Environments, c.Environment) || c.Total == 0 && !c.Back {
			continue
		}
		if c.Back {
			a.addFact(true, "undo", "rolls back to an earlier commit")
			return
		}
		var authors []string
		for _, commit := range c.Commits {
			if !slices.Contains(authors, commit.Author) {
				authors = append(authors, commit.Author)
			}
		}
		a.addFact(false, "commit", fmt.Sprintf("%s by %s", render.Count(c.Total, "commit"), render.And(render.Limit(authors, 4))))
		return
	}
	if c := b.Commit(); c != "" {
		text := "commit " + shortID(c)
		if len(b.Run.Authors) > 0 {
			text += " by " + render.And(render.Limit(b.Run.Authors, 4))
		}
		a.addFact(false, "commit", text)
	}
}

// addCheckFacts adds the run's test and scan results. Scan findings are compared
// with those of the version that is live in the target environment.
func (a *pendingApproval) addCheckFacts(v *userRequest, b *runBody, envs []events.EnvironmentView) {
	current := sumCheckResults(&b.Run)
	if current.tested {
		if a.addFact(current.failed > 0, "check", render.Count(current.passed, "test")); current.failed > 0 {
			a.Facts[len(a.Facts)-1].Text = fmt.Sprintf("%d of %d tests failed", current.failed, current.passed+current.failed)
		}
	}
	if !current.scanned {
		return
	}
	for _, warning := range current.unchecked {
		if !slices.Contains(a.Approval.Warnings, warning) {
			a.addFact(true, "warn", warning)
		}
	}
	severe := current.critical + current.high
	if severe == 0 {
		if len(current.unchecked) == 0 {
			a.addFact(false, "check", "no high-severity findings")
		}
		return
	}
	text := render.Count(severe, "high-severity finding")
	for _, e := range envs {
		if !slices.Contains(a.Approval.Environments, e.Name) || e.Run == "" {
			continue
		}
		if r, err := queryService[events.RunView](v, events.VerbGet, events.GetRun{Run: e.Run}); err == nil {
			if was := sumCheckResults(&r); was.scanned && len(current.unchecked) == 0 && current.critical <= was.critical && current.high <= was.high {
				a.addFact(false, "check", text+", no more than in "+e.Name)
				return
			}
		}
	}
	a.addFact(true, "warn", text+": review before approving")
}

// checkResults are the test and scan totals of a run, read from the outputs that the
// built-in task kinds have in common.
type checkResults struct {
	tested, scanned                bool
	passed, failed, critical, high int
	unchecked                      []string // warnings about scans that did not check for vulnerabilities
}

func sumCheckResults(r *events.RunView) (sum checkResults) {
	latest := map[string]any{} // only the last visit of each state counts
	for _, s := range r.Path {
		latest[s.State] = s.Outputs
	}
	sum.unchecked = render.UncheckedScans(latest)
	for _, v := range latest {
		outputs, _ := v.(map[string]any)
		for _, o := range withBranchOutputs(outputs) {
			number := func(name string) int { n, _ := o[name].(float64); return int(n) }
			if _, ok := o["passed"].(float64); ok {
				sum.tested, sum.passed, sum.failed = true, sum.passed+number("passed"), sum.failed+number("failed")
			}
			if _, ok := o["critical"].(float64); ok {
				sum.scanned, sum.critical, sum.high = true, sum.critical+number("critical"), sum.high+number("high")
			}
		}
	}
	return sum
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
