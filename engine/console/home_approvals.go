package console

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/penstock-cd/penstock/events"
)

// pendingApproval is a run that is waiting for the user, with the details needed to
// approve it from the home page.
type asked struct {
	events.RunView
	Approval *approval
	Need     string
	Said     string
	Facts    []fact
	Unusual  bool // the user must open the run before approving it
}

// approvalFact is one line of information about the change to approve, such as its
// test results.
type fact struct{ Icon, Class, Text string }

// maxDetailedApprovals is the maximum number of runs for which the home page loads
// approval details.
const mostDetailed = 12

// loadPendingApprovals returns a pendingApproval for each run and fills in the
// first ones concurrently. envs is the current state of all environments.
func (v *visit) details(runs []events.RunView, now []events.EnvironmentView) []*asked {
	all := make([]*asked, len(runs))
	var asking sync.WaitGroup
	for i, r := range runs {
		all[i] = &asked{RunView: r, Need: reasonOf(r) + ".", Unusual: true}
		if needs, ok := strings.CutPrefix(all[i].Need, "needs "); ok {
			all[i].Need = "Needs " + needs
		}
		if i < mostDetailed {
			asking.Go(func() { v.detail(all[i], now) })
		}
	}
	asking.Wait()
	return all
}

// loadApprovalDetails fills in the approval, decisions and facts of a. It leaves a
// unchanged if the run cannot be read.
func (v *visit) detail(a *asked, now []events.EnvironmentView) {
	run, why := seen[events.RunView](v, events.VerbGet, a.ID), seen[events.WhyView](v, events.VerbWhy, a.ID)
	if run == nil || why == nil {
		return
	}
	b := runBody{Run: *run, Why: *why}
	i := slices.IndexFunc(b.Why.Waiting, func(w events.WaitReason) bool { return w.What == "approval" })
	if i < 0 {
		return
	}
	b.State = b.Why.Waiting[i].State
	if a.Approval = approvalOf(v, &b); a.Approval == nil {
		return
	}
	w := a.Approval.WaitReason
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
		a.Said = anded(approved, "and") + " approved."
	}
	for _, warning := range w.Warnings {
		a.add(true, "warn", warning)
	}
	a.commits(v, &b)
	a.found(v, &b, now)
}

func (a *asked) add(bad bool, icon, text string) {
	f := fact{icon, "", text}
	if icon == "check" {
		f.Class = "good"
	}
	if bad {
		f.Icon, f.Class, a.Unusual = "warn", "bad", true
	}
	a.Facts = append(a.Facts, f)
}

// addCommitFacts adds a summary of the changes that the run would deploy.
func (a *asked) commits(v *visit, b *runBody) {
	changes, _ := ask[events.Changes](v, events.VerbChanges, events.AskChanges{Run: a.ID})
	for _, c := range changes.Changes {
		if !slices.Contains(a.Approval.Environments, c.Environment) || c.Total == 0 && !c.Back {
			continue
		}
		if c.Back {
			a.add(true, "undo", "rolls back to an earlier commit")
			return
		}
		var authors []string
		for _, commit := range c.Commits {
			if !slices.Contains(authors, commit.Author) {
				authors = append(authors, commit.Author)
			}
		}
		a.add(false, "commit", fmt.Sprintf("%s by %s", plural(c.Total, "commit", "commits"), anded(fewer(authors, 3), "and")))
		return
	}
	if c := b.Commit(); c != "" {
		text := "commit " + short(c)
		if len(b.Run.Authors) > 0 {
			text += " by " + anded(fewer(b.Run.Authors, 3), "and")
		}
		a.add(false, "commit", text)
	}
}

// addCheckFacts adds the run's test and scan results. Scan findings are compared
// with those of the version that is live in the target environment.
func (a *asked) found(v *visit, b *runBody, now []events.EnvironmentView) {
	is := resultsOf(&b.Run)
	if is.tested {
		if a.add(is.failed > 0, "check", plural(is.passed, "test", "tests")); is.failed > 0 {
			a.Facts[len(a.Facts)-1].Text = fmt.Sprintf("%d of %d tests failed", is.failed, is.passed+is.failed)
		}
	}
	if !is.scanned {
		return
	}
	grave := is.critical + is.high
	if grave == 0 {
		a.add(false, "check", "no high-severity findings")
		return
	}
	text := plural(grave, "high-severity finding", "high-severity findings")
	for _, e := range now {
		if !slices.Contains(a.Approval.Environments, e.Name) || e.Run == "" {
			continue
		}
		if r, err := ask[events.RunView](v, events.VerbGet, events.GetRun{Run: e.Run}); err == nil {
			if was := resultsOf(&r); was.scanned && is.critical <= was.critical && is.high <= was.high {
				a.add(false, "check", text+", no more than in "+e.Name)
				return
			}
		}
	}
	a.add(true, "warn", text+": review before approving")
}

// checkResults are the test and scan totals of a run, read from the outputs that the
// built-in task kinds have in common.
type results struct {
	tested, scanned                bool
	passed, failed, critical, high int
}

func resultsOf(r *events.RunView) (sum results) {
	latest := map[string]map[string]any{} // only the last visit of each state counts
	for _, s := range r.Path {
		latest[s.State] = s.Outputs
	}
	for _, outputs := range latest {
		for _, o := range withBranches(outputs) {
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
func (a *asked) Soon() bool { return a.Approval != nil && a.Approval.Mine != nil && a.Approval.Soon }

// decideFromHome submits a decision from the home page and redirects back to it. The
// URL lists the runs that were just approved, so that the page can offer Undo.
func decideAtHome(v *visit) (string, error) {
	if _, err := decide(v); err != nil {
		return "", err
	}
	approved := slices.DeleteFunc(v.URL.Query()["approved"], func(id string) bool { return id == v.PathValue("run") })
	if v.PostFormValue("do") == "approve" {
		approved = append(approved, v.PathValue("run"))
	}
	if len(approved) == 0 {
		return "/", nil
	}
	return "/?" + url.Values{"approved": approved[max(0, len(approved)-mostDetailed):]}.Encode(), nil
}
