package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers"
)

// NewPlan returns the handler of kind "plan", which reports what a deployment would
// change. drivers is as for New.
func NewPlan(drivers map[string]Driver) workers.Handler {
	return planHandler{&handler{drivers: maps.Clone(drivers)}}
}

type planHandler struct{ deployer *handler }

// Takes leaves the tasks of a custom kind named "plan" to their own workers.
func (planHandler) Takes(task *events.Task) bool { return task.KindDigest == "" }

// Do implements workers.Handler. It never resolves the environment's secrets, because
// it runs before the environment's rules have admitted the run.
func (h planHandler) Do(ctx context.Context, job *workers.Job) events.Result {
	driver, target, err := h.deployer.driverFor(job.Environment, job.State)
	if err != nil {
		return workers.Fail("invalid_target", err.Error(), false)
	}
	planner, ok := driver.(Planner)
	if !ok {
		return workers.Fail("invalid_target", cannotPlanMessage(job.Environment), false)
	}
	r := newRequest(job, target)
	if err := r.readInputs(job.With); err != nil {
		return workers.Fail("invalid_input", err.Error(), false)
	}
	if err := checkArtifacts(r, job.Environment); err != nil {
		return workers.Fail("invalid_target", err.Error(), false)
	}
	to := jobReporter{job}
	plan, err := planner.Plan(ctx, r, job.Artifacts, to)
	if err == nil {
		err = validatePlan(plan)
	}
	switch failure, isFailure := errors.AsType[*Failure](err); {
	case err == nil:
		return reportPlan(plan, r.Environment, to)
	case ctx.Err() != nil:
		return workers.Interrupted(ctx)
	case isFailure:
		return workers.Fail(failure.Code, err.Error(), failure.Retryable)
	}
	return workers.Fail("plan_failed", err.Error(), false)
}

func cannotPlanMessage(e *events.TaskEnvironment) string {
	return fmt.Sprintf("the target of environment %q does not support plans", e.Name)
}

var planDigestPattern = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)

// readPlan sets the digest of the plan that a deployment must match. An input that is
// present must be valid, so that an empty value cannot disable the check.
func (r *Request) readPlan(with map[string]any) error {
	value, given := with["plan"]
	if !given {
		return nil
	}
	digest, _ := value.(string)
	if !planDigestPattern.MatchString(digest) {
		return fmt.Errorf("with.plan: %q is not a digest (sha256: and 64 hex digits); use the digest that a plan task returned", digest)
	}
	r.Plan = digest
	return nil
}

// changeOrder is the order in which changes are reported.
var changeOrder = []string{ChangeDelete, ChangeCreate, ChangeUpdate, ChangeRun, ChangeKeep}

func validatePlan(plan Plan) error {
	if !planDigestPattern.MatchString(plan.Digest) {
		return fmt.Errorf("the driver returned the invalid plan digest %q", plan.Digest)
	}
	for _, c := range plan.Changes {
		if !slices.Contains(changeOrder, c.Action) {
			return fmt.Errorf("the driver returned the unknown action %q for %s", c.Action, c.Object)
		}
	}
	return nil
}

// reportPlan writes the full plan to the task's log and returns the task's result.
func reportPlan(plan Plan, environment string, to Reporter) events.Result {
	changes := slices.SortedStableFunc(slices.Values(plan.Changes), func(a, b Change) int {
		return slices.Index(changeOrder, a.Action) - slices.Index(changeOrder, b.Action)
	})
	counts := map[string]int{}
	for _, c := range changes {
		counts[c.Action]++
		to.Output(strings.TrimSuffix(c.Action+" "+c.Object+"\n"+c.Diff, "\n") + "\n")
	}
	view := events.PlanView{Environment: environment, Created: counts[ChangeCreate], Updated: counts[ChangeUpdate], Deleted: counts[ChangeDelete], Changes: fitChanges(changes)}
	view.Omitted = len(changes) - len(view.Changes)
	to.Note(render.Plan(view))
	listed := make([]any, len(view.Changes))
	for i, c := range view.Changes {
		listed[i] = changeOutput(c)
	}
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"digest": plan.Digest,
		"created": view.Created, "updated": view.Updated, "deleted": view.Deleted, "changes": listed, "omitted": view.Omitted}}
}

func changeOutput(c events.PlannedChange) map[string]any {
	return map[string]any{"action": c.Action, "object": c.Object, "diff": c.Diff, "truncated": c.Truncated}
}

// maxChangesBytes limits the JSON of the output "changes". The engine accepts 48 KiB
// of outputs, and repeats them in each later record of the run.
const maxChangesBytes = 32 << 10

// fitChanges returns as much of the changes as fits in maxChangesBytes. Object names
// take precedence over diffs, which share the remaining space equally.
func fitChanges(changes []Change) (fitted []events.PlannedChange) {
	remaining := maxChangesBytes
	var bySize []int
	for i, c := range changes {
		entry := events.PlannedChange{Action: c.Action, Object: c.Object}
		size := jsonSize(changeOutput(entry)) + len(",")
		if size > remaining {
			break
		}
		fitted, bySize, remaining = append(fitted, entry), append(bySize, i), remaining-size
	}
	slices.SortStableFunc(bySize, func(a, b int) int { return cmp.Compare(len(changes[a].Diff), len(changes[b].Diff)) })
	for n, i := range bySize { // small diffs leave the rest of their share to larger ones
		diff, size := leadingLines(changes[i].Diff, remaining/(len(bySize)-n))
		fitted[i].Diff, fitted[i].Truncated = diff, diff != changes[i].Diff
		remaining -= size
	}
	return fitted
}

// leadingLines returns the first lines of text that take at most limit bytes in JSON,
// and that size. It never splits a line, because part of a secret would not be masked.
func leadingLines(text string, limit int) (lines string, size int) {
	end := 0
	for line := range strings.Lines(text) {
		n := jsonSize(line) - len(`""`)
		if size+n > limit {
			break
		}
		end, size = end+len(line), size+n
	}
	return text[:end], size
}

func jsonSize(v any) int {
	encoded, _ := json.Marshal(v) // strings and booleans always encode
	return len(encoded)
}
