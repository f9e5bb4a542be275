package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// canaryPanel describes the canary of an environment.
type canaryPanel struct {
	*events.CanaryView
	Details *events.RunView // nil if the user cannot read the run
	Step    string
	Verdict badge
	Reasons []string // what the verdict is based on
	Metrics []*canaryMetric
}

// canaryBadge returns the badge that marks an environment with a canary.
func canaryBadge(c *events.CanaryView) badge {
	share := "share of traffic unknown"
	if c.Percent != nil {
		share = fmt.Sprintf("%d%% of traffic", *c.Percent)
	}
	switch c.Status {
	case events.CanaryRunning:
		return badge{"eye", "Canary: " + share, "work"}
	case events.CanaryRollingBack:
		return badge{"undo", "Canary rolling back: " + share, "people"}
	case events.CanaryInconclusive:
		return badge{"warn", "Inconclusive canary: " + share, "people"}
	case events.CanaryAbandoned:
		return badge{"warn", "Abandoned canary: " + share, "bad"}
	}
	return badge{"warn", "Canary: " + share, "people"}
}

// CanaryBadge returns the badge of the environment's canary, which must exist.
func (p environmentInfo) CanaryBadge() badge { return canaryBadge(p.Canary) }

// loadCanaryPanel adds what the user can read of the canary's run to its status.
func loadCanaryPanel(v *userRequest, defs *activeDefinitions, b *environmentBody) *canaryPanel {
	p := &canaryPanel{CanaryView: b.Canary, Details: b.Holder, Verdict: badge{"warn", "Unknown", "people"}}
	if p.Details == nil || p.Details.ID != p.Run {
		p.Details = tryQueryRun[events.RunView](v, events.VerbGet, p.Run)
	}
	if p.Details == nil {
		return p
	}
	for _, w := range p.Details.Waiting {
		if w.Environment == b.Name && w.Rollout != nil {
			p.Step = render.Capitalize(render.Step(*w.Rollout))
		}
	}
	if !defs.mayHaveAnalysis(p.Details.Workflow) {
		p.Verdict = badge{"slash", "None, because the workflow has no analysis", "still"}
		return p
	}
	analysis, err := loadCanaryAnalysis(v, p.Details)
	if err != nil { // the share and the actions are still useful
		return p
	}
	isHere := func(state string) bool {
		name, known := analysis.environments[state]
		return !known || defs.Called(name) == b.Name
	}
	p.Metrics = slices.DeleteFunc(analysis.metrics, func(m *canaryMetric) bool { return !isHere(m.State) })
	var last events.Happening
	for _, result := range analysis.results {
		if isHere(result.State) {
			last = result
		}
	}
	p.setVerdict(last)
	return p
}

// setVerdict sets the verdict from the result of the latest completed analysis and the
// samples since.
func (p *canaryPanel) setVerdict(last events.Happening) {
	isRunning := p.Status == events.CanaryRunning
	isFailing := slices.ContainsFunc(p.Metrics, func(m *canaryMetric) bool { return m.Samples[len(m.Samples)-1].Failed() })
	switch {
	case last.Outcome == events.Failed:
		p.Verdict, p.Reasons = badge{"x", "Failed", "bad"}, last.Reasons
	case isRunning && isFailing:
		p.Verdict = badge{"warn", "None yet, but the latest sample failed", "people"}
	case isRunning && last.Outcome == events.Succeeded:
		p.Verdict = badge{"clock", "None yet; the previous analysis passed", "still"}
	case isRunning:
		p.Verdict = badge{"clock", "None yet", "still"}
	case last.Outcome == events.Inconclusive:
		p.Verdict, p.Reasons = badge{"warn", "Inconclusive", "people"}, last.Reasons
	default:
		p.Verdict = badge{"warn", "None, because the canary stopped early", "people"}
	}
}

// abortCanary cancels the run of the canary that the page showed.
func abortCanary(v *userRequest) (string, error) {
	name, run, reason := v.PathValue("name"), v.PostFormValue("run"), strings.TrimSpace(v.PostFormValue("reason"))
	if reason == "" {
		return "", httpErrorf(http.StatusUnprocessableEntity, "enter a reason, which is saved in the run's record")
	}
	e, err := queryEnvironment(v, name)
	if err != nil {
		return "", err
	}
	if e.Canary == nil || e.Canary.Run != run {
		return "", httpErrorf(http.StatusConflict, "nothing was aborted, because that canary is no longer in %s. Check which version is live", e.Name)
	}
	_, err = v.callService(events.VerbCancel, events.CancelRun{ID: commandID(v), Run: run, Reason: reason})
	return environmentPath(name), err
}
