package console

import (
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// homeBody is the data for the home page, which lists the user's pending approvals
// first.
type homeBody struct {
	First  *onboardingBody // set if the installation has no runs yet
	Asks   []*pendingApproval
	More   int               // number of pending approvals that are not in Asks
	Query  string            // query string that lists the runs that were just approved
	Mine   []events.RunView  // the user's active runs
	Going  []events.RunView  // other users' active runs
	Failed []events.RunView  // runs that failed since yesterday
	Last   *events.RunView   // the newest finished run
	Closed []environmentInfo // environments that are closed, or may not be running their live version
	Open   int               // number of environments that accept deployments

	MoreMine   bool // the user has active runs that are not in Mine
	MoreFailed bool // more runs failed since yesterday than fit in Failed
	Replaced   bool // a failed run is not in Failed because a later run replaced it
	MoreClosed int  // number of closed environments that are not in Closed
}

// maxHomeRuns limits both the runs that the home page loads per status and the
// pending approvals that it shows.
const maxHomeRuns = 50

// maxOtherRuns limits each list of active runs on the home page.
const maxOtherRuns = 10

// maxClosedEnvironments limits the frozen, held and closed environments on the home page.
const maxClosedEnvironments = 6

func homePage(v *userRequest) page {
	p := page{Name: "home", Tab: "/", Command: "penstock runs"}
	var b homeBody
	lists := map[string][]events.RunView{}
	for status, limit := range map[string]int{"waiting": maxHomeRuns, "running": maxHomeRuns, "done": 1, events.Failed: maxCheckedFailures + 1} {
		lists[status] = queryRequired[events.RunList](v, events.VerbList, events.ListRuns{Status: status, Limit: limit, Cached: true}).Runs
	}
	if len(lists["waiting"])+len(lists["running"])+len(lists["done"]) == 0 {
		if b.First = loadOnboarding(v); b.First != nil {
			p.Title, p.Body = "Your first run", b
			return p
		}
	}
	environments := queryRequired[events.Environments](v, events.VerbEnvironments, events.ListEnvironments{Brief: true})
	asks, err := v.listPendingRuns()
	if err != nil {
		v.pageErr = err
		return p
	}
	approved := v.URL.Query()["approved"]
	here := map[string]bool{}
	for _, r := range asks {
		here[r.ID] = true
	}
	for _, id := range approved[max(0, len(approved)-maxDetailedApprovals):] {
		if r, err := queryService[events.RunView](v, events.VerbGet, events.GetRun{Run: id}); err == nil && !here[r.ID] && r.Status != run.StatusDone {
			asks, here[r.ID] = append(asks, r), true
		}
	}
	for _, r := range append(lists["waiting"], lists["running"]...) {
		switch {
		case here[r.ID]:
		case v.isOwnRun(r):
			b.Mine = append(b.Mine, r)
		default:
			b.Going = append(b.Going, r)
		}
	}
	slices.SortStableFunc(asks, compareByDeadline)
	b.More = max(0, len(asks)-maxHomeRuns)
	p.Waits = b.More
	for _, a := range v.loadPendingApprovals(asks[:len(asks)-b.More]) {
		if a.You || a.Soon() {
			b.Asks = append(b.Asks, a)
		} else {
			b.Going = append(b.Going, a.RunView)
		}
		if a.You && !a.Soon() {
			p.Waits++
		}
	}
	if len(approved) > 0 {
		b.Query = "?" + url.Values{"approved": approved}.Encode()
	}
	p.Title = b.pageTitle(p.Waits)
	b.Going = b.Going[:min(len(b.Going), maxOtherRuns)]
	b.Failed, b.MoreFailed, b.Replaced = v.recentFailures(lists[events.Failed])
	b.Mine, b.MoreMine = b.Mine[:min(len(b.Mine), maxOtherRuns)], len(b.Mine) > maxOtherRuns
	if len(lists["done"]) > 0 {
		b.Last = &lists["done"][0]
	}
	uncertain := 0
	for _, e := range environments.Environments {
		if e.Uncertain != "" && !e.Undefined { // listed first
			b.Closed = slices.Insert(b.Closed, uncertain, environmentInfo{EnvironmentView: e})
			uncertain++
		} else if e.Open {
			b.Open++
		} else if !e.Undefined {
			b.Closed = append(b.Closed, environmentInfo{EnvironmentView: e})
		}
	}
	b.Closed, b.MoreClosed = b.Closed[:min(len(b.Closed), maxClosedEnvironments)], max(0, len(b.Closed)-maxClosedEnvironments)
	p.Body, p.Address = b, "/"+b.Query
	return p
}

// pageTitle summarizes the user's pending approvals or, if there are none, active
// changes.
func (b *homeBody) pageTitle(pending int) string {
	switch {
	case pending > 0:
		return countWithVerb(pending, "change needs your approval", "changes need your approval")
	case len(b.Mine) > 0:
		return countWithVerb(len(b.Mine), "of your changes is in progress", "of your changes are in progress")
	}
	return "No pending approvals"
}

// compareByDeadline orders runs by expiration time. Runs that do not expire come
// last, oldest first.
func compareByDeadline(a, b events.RunView) int {
	end := func(r events.RunView) time.Time {
		if r.Until == nil {
			return r.StartedAt.AddDate(100, 0, 0)
		}
		return *r.Until
	}
	return end(a).Compare(end(b))
}

// listPendingRuns returns all runs that are waiting for the user's decision.
func (v *userRequest) listPendingRuns() (all []events.RunView, err error) {
	for q := (events.ListRuns{Status: run.StatusWaiting, Mine: true, Limit: 1000}); ; {
		list, err := queryService[events.RunList](v, events.VerbList, q)
		for _, r := range list.Runs {
			r.You = true // the service omits this field if the query runs out of time
			all = append(all, r)
		}
		if err != nil || list.Next == "" || list.Next == q.Cursor {
			return all, err
		}
		q.Cursor = list.Next
	}
}

// countPendingRuns returns the number of runs that are waiting for the user. It
// ignores errors, because pages can be shown without the count.
func (v *userRequest) countPendingRuns() int {
	all, _ := v.listPendingRuns()
	return len(all)
}

// isOwnRun reports whether the user started the run or is an author of its change.
func (v *userRequest) isOwnRun(r events.RunView) bool {
	return r.RequestedBy == v.user.Name || slices.Contains(r.Authors, v.user.Name)
}

// onboardingBody is the data for the setup checklist of a new installation. The page
// updates as steps are completed.
type onboardingBody struct {
	Workflows []events.WorkflowView
	Workers   []events.WorkerInfo
}

// loadOnboarding returns the setup checklist, or nil if the installation has runs
// that the user cannot see.
func loadOnboarding(v *userRequest) *onboardingBody {
	server := queryRequired[events.ServerInfo](v, events.VerbServer, nil)
	if server.Runs > 0 {
		return nil
	}
	return &onboardingBody{Workflows: queryRequired[events.Workflows](v, events.VerbWorkflows, events.ListWorkflows{}).Workflows, Workers: server.Workers}
}

// Done describes how many of the four setup steps are complete.
func (b *onboardingBody) Done() string {
	n := 1
	if len(b.Workflows) > 0 {
		n++
	}
	if len(b.Workers) > 0 {
		n++
	}
	return fmt.Sprintf("%d of 4 steps complete. This page updates automatically.", n)
}

// Kinds returns the task kinds that the connected workers support.
func (b *onboardingBody) Kinds() (all []string) {
	for _, w := range b.Workers {
		all = append(all, w.Kinds...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Start returns the workflows that the user can start.
func (b *onboardingBody) Start() []events.WorkflowView {
	return slices.DeleteFunc(slices.Clone(b.Workflows), func(w events.WorkflowView) bool { return !w.Start })
}
