package console

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Limits on the failed runs of the home page.
const (
	maxFailedRuns      = 5
	maxCheckedFailures = 10 // failed runs that are checked for a replacement
	maxReplacements    = 2  // successful runs that are checked for each of them
)

// recentFailures selects the runs that failed since yesterday, except for those that a
// later run is known to have replaced. failed is sorted newest first. more reports whether
// there are others that did not fit, and replaced whether any was left out for that reason.
func (v *userRequest) recentFailures(failed []events.RunView) (shown []events.RunView, more, replaced bool) {
	yesterday := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, -1)
	failed = slices.DeleteFunc(slices.Clone(failed), func(r events.RunView) bool { return r.EndedAt == nil || r.EndedAt.Before(yesterday) })
	details := map[string]*events.RunView{}
	load := func(id string) *events.RunView {
		if _, tried := details[id]; !tried {
			details[id] = tryQueryRun[events.RunView](v, events.VerbGet, id)
		}
		return details[id]
	}
	for i, r := range failed {
		if len(shown) == maxFailedRuns || i == maxCheckedFailures {
			return shown, true, replaced
		}
		if v.wasReplaced(r, shown, load) {
			replaced = true
		} else {
			shown = append(shown, r)
		}
	}
	return shown, false, replaced
}

// wasReplaced reports whether a successful run, or one of the newer failures, replaced a
// failed run. load returns the details of a run, or nil. Any error keeps the failure visible.
func (v *userRequest) wasReplaced(failed events.RunView, newer []events.RunView, load func(id string) *events.RunView) bool {
	isReplacement := func(r events.RunView) bool {
		return r.Workflow == failed.Workflow && load(failed.ID) != nil && load(r.ID) != nil && replaces(load(r.ID), load(failed.ID))
	}
	q := events.ListRuns{Workflow: failed.Workflow, Status: events.Succeeded, Since: failed.StartedAt, Limit: maxReplacements, Cached: true}
	list, _ := queryService[events.RunList](v, events.VerbList, q)
	if slices.ContainsFunc(slices.Concat(newer, list.Runs), isReplacement) {
		return true
	}
	if list.Next == "" || load(failed.ID) == nil || len(load(failed.ID).Environments) == 0 {
		return false
	}
	q.Environment = load(failed.ID).Environments[0] // the newest runs may all be for other environments
	list, _ = queryService[events.RunList](v, events.VerbList, q)
	return slices.ContainsFunc(list.Runs, isReplacement)
}

// replaces reports whether a later run of the same workflow did the job of a failed one,
// possibly with another version: it has the same source and inputs, and covers the same
// environments and states. A rollback or restart fixes nothing in the failed change.
func replaces(later, failed *events.RunView) bool {
	if !later.StartedAt.After(failed.StartedAt) || later.Redeploy != failed.Redeploy || later.End != nil && len(later.End.Skipped) > 0 ||
		!sameBranch(later.Source, failed.Source) || !reflect.DeepEqual(inputsWithoutVersions(later), inputsWithoutVersions(failed)) {
		return false
	}
	for _, name := range failed.Environments {
		if !slices.Contains(later.Environments, name) {
			return false
		}
	}
	for _, step := range failed.Path {
		if step.Error != nil && !slices.ContainsFunc(later.Path, func(s events.Step) bool {
			return s.State == step.State && (s.Outcome == events.Succeeded || later.Outcome == events.Failed)
		}) {
			return false
		}
	}
	return true
}

// sameBranch reports whether two runs are for the same repository and branch. A run that
// failed before its build finished may know only the commit.
func sameBranch(later, failed *events.RunSource) bool {
	if later == nil || failed == nil {
		return failed == nil
	}
	return (failed.Repository == "" || run.SameRepository(later.Repository, failed.Repository)) && (failed.Branch == "" || later.Branch == failed.Branch)
}

// inputsWithoutVersions returns the inputs of a run with its commit and all digests blanked.
func inputsWithoutVersions(r *events.RunView) map[string]any {
	inputs := map[string]any{}
	maps.Copy(inputs, r.Inputs)
	for name, value := range inputs {
		text, _ := value.(string)
		if image, _, isDigest := strings.Cut(text, "sha256:"); isDigest {
			inputs[name] = image
		} else if name == "commit" || r.Source != nil && text != "" && text == r.Source.Commit {
			inputs[name] = ""
		}
	}
	return inputs
}
