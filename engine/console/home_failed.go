package console

import (
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Limits on the failed runs of the home page.
const (
	maxFailedRuns      = 5
	maxFailedWorkflows = 10 // workflows that are checked for a later success
)

// recentFailures selects the runs that failed since yesterday and still matter: the
// newest of each workflow, unless a later run of it has succeeded. failed is sorted
// newest first. hidden is the number of other runs that failed since yesterday.
func (v *userRequest) recentFailures(failed []events.RunView) (shown []events.RunView, hidden int) {
	yesterday := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, -1)
	var workflows []string
	for _, r := range failed {
		if r.EndedAt == nil || r.EndedAt.Before(yesterday) {
			continue
		}
		if len(shown) < maxFailedRuns && len(workflows) < maxFailedWorkflows && !slices.Contains(workflows, r.Workflow) {
			if workflows = append(workflows, r.Workflow); !v.succeededSince(r) {
				shown = append(shown, r)
				continue
			}
		}
		hidden++
	}
	return shown, hidden
}

// succeededSince reports whether a later run of the same workflow has succeeded. A
// rollback or restart does not count, because it fixes nothing in the failed change.
func (v *userRequest) succeededSince(failed events.RunView) bool {
	list, _ := queryService[events.RunList](v, events.VerbList, events.ListRuns{Workflow: failed.Workflow, Status: events.Succeeded, Limit: 1}) // on error, the failure is shown
	return slices.ContainsFunc(list.Runs, func(r events.RunView) bool { return r.StartedAt.After(failed.StartedAt) && r.Redeploy == "" })
}
