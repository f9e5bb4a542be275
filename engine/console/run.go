package console

import (
	"cmp"
	"html/template"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// runBody is the data for a run's page.
type runBody struct {
	Run   events.RunView
	Why   events.WhyView
	Say   statusBanner
	Way   []progressNode
	Spent timeBreakdown
	// State is the selected state: the one in the URL, or else defaultState.
	State    string
	Shown    events.Step // the last visit to that state; zero if the run has not entered it
	Approval *approvalPanel
	Log      *logPage
	Happened []activityItem
	Deeds    []runAction
	Drawing  template.HTML
	Results  *resultsPanel
}

// registerRunRoutes registers the pages and form handlers for a run.
func (c *console) registerRunRoutes() {
	c.page("GET /runs/{run}", runPage)
	c.page("GET /runs/{run}/record", recordPage)
	c.page("GET /runs/{run}/results", resultsPage)
	c.mux.HandleFunc("GET /runs/{run}/report", c.requireSignIn(serveReportDownload))
	c.handleForm("POST /runs/{run}/decide", "decide", runPage, submitDecision)
	c.handleForm("POST /runs/{run}/do", "do", runPage, performRunAction)
	c.mux.HandleFunc("GET /runs/{run}/lines", c.requireSignIn(serveLogLines))
	c.mux.HandleFunc("GET /runs/{run}/output", c.requireSignIn(serveLogDownload))
}

func runPage(v *userRequest) page {
	name := events.GetRun{Run: v.PathValue("run")}
	b := runBody{Run: queryRequired[events.RunView](v, events.VerbGet, name), Why: queryRequired[events.WhyView](v, events.VerbWhy, name)}
	if v.pageErr != nil {
		return page{}
	}
	b.Way, b.Spent = buildProgress(&b.Run), newTimeBreakdown(&b.Run)
	b.State = cmp.Or(v.FormValue("state"), defaultState(&b.Run))
	for _, s := range b.Run.Path {
		if s.State == b.Top() {
			b.Shown = s
		}
	}
	b.Approval = newApprovalPanel(v, &b)
	b.Results = loadResults(v, b.Run.ID, b.Approval != nil && b.Approval.Open)
	b.Say = newStatusBanner(&b)
	b.Say.addRollbacks(v, &b)
	if b.Approval == nil {
		b.Results.focusOn(b.Top())
	}
	if b.Approval == nil && b.Shown.State != "" && !strings.Contains(v.Header.Get("Accept"), "text/event-stream") { // live updates skip the log, because the browser polls for it separately
		from, _ := strconv.Atoi(v.FormValue("from")) // 0 selects the end of the log
		b.Log = &logPage{Run: b.Run.ID, State: b.State, Good: b.Shown.Outcome == events.Succeeded, Parts: branchPaths(&b.Run, b.State)}
		readLog(v, b.Log, from)
	}
	b.Happened = loadActivity(v, b.Run.ID)
	b.Deeds = availableActions(&b.Run)
	if d, err := queryService[events.Drawing](v, events.VerbDrawing, events.Draw{Run: b.Run.ID, Embedded: true, Links: "/runs/" + url.PathEscape(b.Run.ID) + "?state="}); err == nil {
		b.Drawing = template.HTML(d.SVG) // safe: the engine generates the SVG and escapes names
	}
	return page{Name: "run", Title: b.Run.Title, Tab: "/runs", Command: "penstock why " + b.Run.ID, Run: b.Run.ID,
		Address: b.Address(b.State), Body: b}
}

// Rolling reports whether the run is between two canary steps, and so may have
// metrics to show.
func (b runBody) Rolling() bool {
	return slices.ContainsFunc(b.Run.Waiting, func(w events.WaitReason) bool {
		return w.Environment != "" && slices.Contains([]string{events.WaitAnalysis, events.WaitApproval, events.WaitTimer}, w.What)
	})
}

// Environment returns the environment that the run's events named last, or "".
// A rollback or restart has only one.
func (b runBody) Environment() string {
	for _, t := range b.Happened {
		if t.environment != "" {
			return t.environment
		}
	}
	return ""
}

// Top returns the selected state without its branch suffix.
func (b runBody) Top() string {
	return topState(b.State)
}

// topState returns the state of a task's path.
func topState(path string) string {
	state, _, _ := strings.Cut(path, ".")
	return state
}

// Address returns the URL of the run's page with the given state selected.
func (b runBody) Address(state string) string { return runStateURL(b.Run.ID, state) }

func runStateURL(run, state string) string {
	return "/runs/" + url.PathEscape(run) + "?" + url.Values{"state": {state}}.Encode()
}

// Commit returns the run's commit from its outputs or inputs, or "" if it has none.
func (b runBody) Commit() string {
	for _, s := range b.Run.Path {
		if c, _ := s.Outputs["commit"].(string); c != "" {
			return c
		}
	}
	c, _ := b.Run.Inputs["commit"].(string)
	if s := b.Run.Source; s != nil {
		c = s.Commit
	}
	return c
}

// CommitURL returns the Git provider's page for the run's commit, or "".
func (b runBody) CommitURL() string {
	if s := b.Run.Source; s != nil && s.Commit == b.Commit() {
		return gitCommitURL(s.Repository, s.Commit)
	}
	return ""
}

// Facts summarizes the evidence for the open approval.
func (b runBody) Facts() []approvalFact { return approvalFacts(&b.Approval.WaitReason, b.Results) }

// defaultState returns the state to select when the URL names none: the latest one
// that is active or has failed, or else the last one before the final state.
func defaultState(r *events.RunView) string {
	last := r.State
	for _, s := range slices.Backward(r.Path) {
		if s.Kind == "final" {
			continue
		}
		if s.Error != nil || s.LeftAt == nil {
			return s.State
		}
		if last == r.State {
			last = s.State
		}
	}
	return last
}

// activityItem is an event in a run's activity list.
type activityItem struct {
	At         time.Time
	Tone, Icon string
	Text       string
	Conditions []string // the failed conditions of a gate, which may quote expressions

	environment string // the environment that the event refers to
}

// activityEventTypes are the event types shown in a run's activity list.
var activityEventTypes = []string{events.RunStarted, events.RunFinished, events.RunHeld, events.RunAuthors, events.RunPaused, events.RunResumed, events.RunRetried,
	events.RunHeard, events.RunEmitted, events.StateLeft, events.GateEvaluated, events.ApprovalRequested, events.ApprovalDecided, events.ApprovalRefused, events.ApprovalStale,
	events.ApprovalEscalated, events.CommandRefused, events.EnvironmentClosed, events.EnvironmentDeployed, events.GlassBroken, events.GlassReviewed,
	events.DeploymentStep, events.DeploymentJudged, events.DeploymentSkipped, events.DeploymentWarning, events.EffectUndone, events.ChildStarted,
	events.MemberLeft, events.NotificationFailed}

// maxActivityItems limits the activity list. The record page has the full history.
const maxActivityItems = 200

// loadActivity returns the activity list of a run, newest first.
func loadActivity(v *userRequest, id string) (all []activityItem) {
	got := queryRequired[events.EventPage](v, events.VerbEvents, events.ReadEvents{Run: id, Whole: true, Types: activityEventTypes, Limit: maxActivityItems})
	for i := range got.Events {
		if h, err := events.DecodeHappening(&got.Events[i]); err == nil {
			all = append(all, newActivityItem(&got.Events[i], h))
		}
	}
	slices.Reverse(all)
	return all
}

func isGateError(code string) bool { return code == events.CodeGate || code == events.CodeRuleError }

func newActivityItem(e *events.Event, h *events.Happening) activityItem {
	if e.Type == events.ApprovalRequested {
		h.Missing = nil // it may quote expressions, and the approval panel has the current requirements
	}
	t := activityItem{At: e.Time, Icon: "arrow", environment: h.Environment}
	if e.Type == events.GateEvaluated { // the event that ends the state names the gates
		t.Conditions, h.Reasons = render.Limit(h.Reasons, maxListedItems), nil
	}
	if h.Error != nil && isGateError(h.Error.Code) {
		h.Error.Message, _, _ = strings.Cut(h.Error.Message, "\n") // as in lists of runs
	}
	t.Text = render.Event(e.Type, h, serverClock())
	switch e.Type {
	case events.RunStarted:
		t.Icon = "play"
	case events.RunFinished:
		t.Icon = "flag"
	case events.ApprovalRequested:
		t.Tone, t.Icon = "people", "person"
	case events.DeploymentSkipped, events.DeploymentWarning, events.MemberLeft:
		t.Tone, t.Icon = "people", "warn"
	case events.NotificationFailed:
		t.Tone, t.Icon = "bad", "warn"
	case events.ApprovalDecided:
		t.Icon = "person"
	case events.ApprovalRefused, events.CommandRefused:
		t.Tone, t.Icon = "bad", "ban"
	}
	switch h.Outcome {
	case events.Succeeded:
		t.Tone, t.Icon = "good", "check"
	case "failed", "timedOut", "rejected":
		t.Tone, t.Icon = "bad", "x"
	}
	return t
}
