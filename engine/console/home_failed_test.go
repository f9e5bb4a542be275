package console

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// finishedRun returns a run that deployed cart to eu, and started some minutes ago.
func finishedRun(id, outcome string, minutesAgo int) events.RunView {
	step := events.Step{State: "ship", Outcome: outcome}
	if outcome == events.Failed {
		step.Error = &events.TaskError{Code: "unhealthy"}
	}
	return events.RunView{ID: id, Workflow: "release", Status: "done", Outcome: outcome, StartedAt: time.Now().Add(-time.Duration(minutesAgo) * time.Minute), EndedAt: new(time.Now()),
		Inputs: map[string]any{"service": "cart", "revision": "c-" + id, "image": "cart@sha256:" + id}, Environments: []string{"eu"}, Path: []events.Step{step},
		Source: &events.RunSource{Repository: "https://git.example/shop", Branch: "main", Commit: "c-" + id}}
}

// homeWithRuns returns the home page of an installation with runs, newest first.
func homeWithRuns(runs ...events.RunView) string {
	return httpGet(newTestConsole(fakeService{
		events.VerbList: func(body []byte) any {
			var q events.ListRuns
			if err := json.Unmarshal(body, &q); err != nil {
				return err
			}
			found := slices.DeleteFunc(slices.Clone(runs), func(r events.RunView) bool {
				return r.Status != q.Status && r.Outcome != q.Status || q.Environment != "" && !slices.Contains(r.Environments, q.Environment)
			})
			if len(found) > q.Limit {
				return events.RunList{Runs: found[:q.Limit], Next: "more"}
			}
			return events.RunList{Runs: found}
		},
		events.VerbGet: func(body []byte) any {
			var q events.GetRun
			if err := json.Unmarshal(body, &q); err != nil {
				return err
			}
			return runs[slices.IndexFunc(runs, func(r events.RunView) bool { return r.ID == q.Run })]
		},
	}), "marta's", "/").Body.String()
}

func TestHome_HidesFailureOnlyIfReplaced(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(later *events.RunView)
		hidden bool
	}{
		"newer version":       {func(*events.RunView) {}, true},
		"more environments":   {func(r *events.RunView) { r.Environments = []string{"eu", "us"} }, true},
		"newer failure":       {func(r *events.RunView) { r.Outcome, r.Path[0].Outcome = events.Failed, events.Failed }, true},
		"failure elsewhere":   {func(r *events.RunView) { r.Outcome, r.Environments = events.Failed, []string{"us"} }, false},
		"other environment":   {func(r *events.RunView) { r.Environments = []string{"us"} }, false},
		"other service":       {func(r *events.RunView) { r.Inputs["service"] = "pay" }, false},
		"other image":         {func(r *events.RunView) { r.Inputs["image"] = "pay@sha256:1" }, false},
		"other repository":    {func(r *events.RunView) { r.Source.Repository = "https://git.example/pay" }, false},
		"other branch":        {func(r *events.RunView) { r.Source.Branch = "next" }, false},
		"state was bypassed":  {func(r *events.RunView) { r.Path = nil }, false},
		"failure was ignored": {func(r *events.RunView) { r.Path[0].Outcome = events.Failed }, false},
		"member was skipped":  {func(r *events.RunView) { r.End = &events.EndReason{Skipped: []events.SkippedMembers{{Count: 1}}} }, false},
		"rollback":            {func(r *events.RunView) { r.Redeploy = events.KindRollback }, false},
		"started earlier":     {func(r *events.RunView) { r.StartedAt = r.StartedAt.Add(-time.Hour) }, false},
	} {
		later := finishedRun("later", events.Succeeded, 1)
		c.change(&later)
		body := homeWithRuns(later, finishedRun("broken", events.Failed, 10))
		if hidden := !strings.Contains(body, `"/runs/broken"`); hidden != c.hidden || hidden != strings.Contains(body, "a later run replaced") {
			t.Errorf("%s: hidden is %v", name, hidden)
		}
	}
}

func TestHome_FailuresOfSharedWorkflow(t *testing.T) {
	t.Parallel()
	var runs []events.RunView
	for i, outcome := range append(slices.Repeat([]string{events.Succeeded}, 3), slices.Repeat([]string{events.Failed}, 7)...) {
		r := finishedRun("r"+strconv.Itoa(i), outcome, i)
		r.Environments = []string{r.ID}
		runs = append(runs, r)
	}
	runs[2].Environments = runs[3].Environments
	body := homeWithRuns(runs...)
	assertContainsAll(t, body, `"/runs/r4"`, `"/runs/r8"`, "More failed runs")
	if strings.Contains(body, `"/runs/r3"`) || strings.Contains(body, `"/runs/r9"`) {
		t.Error("the page lists a run that was replaced, or too many runs")
	}
}
