package console

import (
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// recordingService is a fakeService that records its requests.
type recordingService struct {
	fakeService
	requests map[string]json.RawMessage // the last request for each verb
}

func (l recordingService) Handle(ctx context.Context, who service.Principal, verb string, body []byte) events.Answer {
	l.requests[verb] = body
	return l.fakeService.Handle(ctx, who, verb, body)
}

// fakeWithWaitingRun returns a service with a run that is waiting for approval from
// marta and li.
func fakeWithWaitingRun() fakeService {
	at := time.Now().Add(-time.Hour)
	left := at.Add(time.Minute)
	w := events.WaitReason{State: "approve", What: events.WaitApproval, Missing: []string{"needs 2 approvals from lead"}, Can: []string{"li", "marta"},
		Cannot: []string{"ana is an author of this change"}, Content: "sha256:now", Bound: map[string]string{"build.digest": "sha256:b"},
		Seats: []events.SeatView{{Role: "lead", Count: 2}}, Rules: []events.RuleReason{{Name: "quorum", Missing: "needs 2 approvals from lead"}}}
	return fakeService{
		events.VerbGet: events.RunView{ID: "r1", Title: "shop: <b>new</b> prices", Workflow: "shop", Status: "waiting", State: "approve", RequestedBy: "ana", StartedAt: at,
			Actions: []string{events.ActionApprove, events.ActionReject, events.ActionRequestChanges, events.ActionDelegate, events.ActionPause, events.ActionCancel},
			Waiting: []events.WaitReason{w}, Path: []events.Step{
				{State: "build", Kind: "task", Visit: 1, Outcome: "succeeded", EnteredAt: at, LeftAt: &left, Outputs: map[string]any{"passed": 212}},
				{State: "approve", Kind: "approval", Visit: 1, EnteredAt: left}},
			Ahead: []events.StateAhead{{State: "production", Kind: "deploy"}, {State: "released", Kind: "final", Outcome: "succeeded"}}},
		events.VerbWhy:    events.WhyView{You: "marta", Waiting: []events.WaitReason{w}},
		events.VerbEvents: events.EventPage{}, events.VerbOutput: events.Output{},
	}
}

// changeRun modifies the run that f returns.
func changeRun(f fakeService, change func(*events.RunView)) {
	r := f[events.VerbGet].(events.RunView)
	change(&r)
	f[events.VerbGet] = r
}

func TestRun_ShowsEndReasonAndKeptLocks(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	changeRun(f, func(r *events.RunView) {
		r.Status, r.Outcome, r.End = "done", events.Failed, &events.EndReason{Cause: events.EndedByState, State: "ship", Message: "timeout: no response"}
	})
	f[events.VerbWhy] = events.WhyView{Locks: []events.KeptLock{{Environment: "production", Reason: "the deployed version is unknown"}}}
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs/r1"), "Failed in ship: timeout: no response.", "production stays locked: the deployed version is unknown.")
}

func TestRun_ShowsStatusThenProgress(t *testing.T) {
	t.Parallel()
	w := httpGet(newTestConsole(fakeWithWaitingRun()), "marta's", "/runs/r1")
	if w.Code != 200 {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	assertPageShows(t, w, "shop: &lt;b&gt;new&lt;/b&gt; prices", "Waiting for lead to approve (0 of 2 approvals). You can approve.", ">build</b>", "212 tests", "current state", ">production</b>", "not started",
		"Approvers", "Needs 2 approvals from lead", `value="approve"`, "ana is an author of this change", "build.digest", "sha256:b", "Activity")
}

func TestRun_CanaryApprovalShowsMetricsAndNextStep(t *testing.T) {
	t.Parallel()
	at := time.Now().Add(-time.Hour)
	asked := at.Add(30 * time.Minute)
	w := events.WaitReason{State: "production", What: events.WaitApproval, Notes: []string{"So far, metric errors passed at 0.002 (old version 0.003)"},
		Rollout: &events.RolloutView{Step: 4, Steps: 5, Next: &events.RolloutStep{Action: events.StepTraffic, Percent: 100}},
		Missing: []string{"needs 1 approval from sre"}, Can: []string{"marta"}, Content: "sha256:now", Since: &asked, Environment: "shop", Environments: []string{"shop"}, Seats: []events.SeatView{{Role: "sre", Count: 1}}}
	approvalBy := func(by string, at time.Time) events.DecisionView {
		return events.DecisionView{State: "production", Visit: 1, By: by, Decision: events.Approve, At: at}
	}
	run := events.RunView{ID: "r1", Workflow: "shop", Status: "waiting", State: "production", StartedAt: at, Actions: []string{events.ActionApprove}, Waiting: []events.WaitReason{w}, Path: []events.Step{{State: "production", Kind: "deploy", Visit: 1, EnteredAt: at}},
		Decisions: []events.DecisionView{approvalBy("zoe", at.Add(time.Minute)), approvalBy("li", asked.Add(time.Minute))}} // zoe approved an earlier step
	page := httpGet(newTestConsole(fakeService{events.VerbGet: run, events.VerbWhy: events.WhyView{You: "marta", Waiting: []events.WaitReason{w}}, events.VerbEvents: events.EventPage{}}), "marta's", "/runs/r1")
	assertPageShows(t, page, "Waiting for sre to approve step 4 of 5", "You can approve.", "old version 0.003", "Next step: shift 100% of traffic", "/runs/r1/canary", "<b>li</b> approved", `value="production-0-2"`)
	if strings.Contains(page.Body.String(), "<b>zoe</b>") {
		t.Error("it shows who approved an earlier step")
	}
}

func TestRun_IneligibleUserSeesReasonAndNoButton(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	why := f[events.VerbWhy].(events.WhyView)
	why.You = "ana"
	f[events.VerbWhy] = why
	changeRun(f, func(r *events.RunView) { r.Actions = nil })
	w := httpGet(newTestConsole(f), "marta's", "/runs/r1")
	assertPageShows(t, w, "Eligible approvers: li and marta.", "ana is an author of this change")
	if strings.Contains(w.Body.String(), `value="approve"`) {
		t.Error("there is a button to approve")
	}
}

func TestApprove_IsDeferredAndBoundToShownContent(t *testing.T) {
	t.Parallel()
	l := recordingService{fakeWithWaitingRun(), map[string]json.RawMessage{}}
	h := New(Options{Service: l, Authenticate: func(string) (events.Principal, bool) { return events.Principal{Kind: "user", Name: "marta"}, true }})
	form := url.Values{"do": {"approve"}, "state": {"approve"}, "id": {"1"}, "content": {"sha256:now"}, "comment": {" fine "}}
	before := time.Now()
	if w := postForm(h, "/runs/r1/decide", form); w.Code != 303 || w.Header().Get("Location") != "/runs/r1?state=approve#decide" {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	var d events.Decide
	if err := json.Unmarshal(l.requests[events.VerbDecide], &d); err != nil {
		t.Fatal(err)
	}
	if ahead := d.NotBefore.Sub(before); d.Decision != events.Defer || d.Content != "sha256:now" || d.Comment != "fine" || ahead < undoWindow || ahead > undoWindow+time.Minute {
		t.Errorf("decided %+v", d)
	}

	delete(l.requests, events.VerbDecide)
	form.Set("content", "sha256:before")
	form.Set("shown", `{"build.digest":"sha256:a"}`)
	w := postForm(h, "/runs/r1/decide", form)
	if w.Code != 409 || l.requests[events.VerbDecide] != nil {
		t.Errorf("%d, decided %s", w.Code, l.requests[events.VerbDecide])
	}
	assertPageShows(t, w, "Approvers", "Your decision was not recorded", "build.digest changed from sha256:a to sha256:b", " fine ", `value="approve"`)
}

func TestReject_RequiresComment(t *testing.T) {
	t.Parallel()
	w := postForm(newTestConsole(fakeWithWaitingRun()), "/runs/r1/decide", url.Values{"do": {"reject"}, "state": {"approve"}, "content": {"sha256:now"}})
	if w.Code != 422 {
		t.Errorf("%d", w.Code)
	}
	assertPageShows(t, w, `role="alert"`, "Enter a comment that explains")
}

func TestDecision_DelegateOrRequestChanges(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	why := f[events.VerbWhy].(events.WhyView)
	why.Waiting[0].People = []events.PersonView{{User: "ana", Code: events.CannotAuthor}, {User: "kofi", Code: events.CannotRole}, {User: "li", Can: true}, {User: "marta", Can: true}}
	l := recordingService{f, map[string]json.RawMessage{}}
	h := New(Options{Service: l, Authenticate: func(string) (events.Principal, bool) { return events.Principal{Kind: "user", Name: "marta"}, true }})
	assertPageShows(t, httpGet(h, "marta's", "/runs/r1"), `value="changes"`, "<option>kofi</option><option>li</option></select>", `value="delegate"`)
	for do, want := range map[string]events.Decide{
		"delegate": {Decision: events.Delegate, To: "li", Comment: "back on Monday"},
		"changes":  {Decision: events.RequestChanges, Content: "sha256:now", Comment: "back on Monday"},
	} {
		if w := postForm(h, "/runs/r1/decide", url.Values{"do": {do}, "to": {"li"}, "state": {"approve"}, "content": {"sha256:now"}, "comment": {"back on Monday"}}); w.Code != 303 {
			t.Fatalf("%d %s", w.Code, w.Body)
		}
		var d events.Decide
		if err := json.Unmarshal(l.requests[events.VerbDecide], &d); err != nil {
			t.Fatal(err)
		}
		if d.Decision != want.Decision || d.To != want.To || d.Content != want.Content || d.Comment != want.Comment {
			t.Errorf("%s decides %+v", do, d)
		}
	}
}

func TestRunActions_FollowPermissions(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	w := httpGet(newTestConsole(f), "marta's", "/runs/r1")
	assertPageShows(t, w, `value="pause"`, `value="cancel"`)
	changeRun(f, func(r *events.RunView) {
		r.Actions, r.Denied = []string{events.ActionPause}, map[string]string{events.ActionCancel: "marta is not allowed to cancel runs of shop"}
	})
	w = httpGet(newTestConsole(f), "marta's", "/runs/r1")
	assertPageShows(t, w, "Unavailable actions", "Cancel", "marta is not allowed to cancel runs of shop")
	if strings.Contains(w.Body.String(), `value="cancel"`) {
		t.Error("there is a button to cancel")
	}
}

func TestRunActions_ErrorKeepsFormInput(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	f[events.VerbCancel] = events.Answer{Status: events.StatusRefused, Code: events.CodeConflict, Reason: "the run is already being canceled by li"}
	w := postForm(newTestConsole(f), "/runs/r1/do", url.Values{"do": {"cancel"}, "id": {"1"}, "reason": {"wrong <commit>"}})
	if w.Code != 409 {
		t.Errorf("%d", w.Code)
	}
	assertPageShows(t, w, `id="do-cancel" open`, "The run is already being canceled by li.", `value="wrong &lt;commit&gt;"`)
}

func TestRetry_PromptsForDiscardedSecrets(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	r := f[events.VerbGet].(events.RunView)
	r.Status, r.Outcome, r.Actions, r.RetryFrom = "done", "failed", []string{events.ActionRetry}, []string{"approve", "build"}
	f[events.VerbGet] = r
	var got events.RetryRun
	f[events.VerbRetry] = func(body []byte) any {
		if err := json.Unmarshal(body, &got); err != nil {
			return err
		}
		if got.Secrets["token"] == "" {
			return events.Answer{Status: events.StatusError, Code: events.CodeInvalid, Reason: "provide these again: token", Result: json.RawMessage(`{"secrets":["token"]}`)}
		}
		return nil
	}
	form := url.Values{"do": {"retry"}, "id": {"1"}, "from": {"build"}}
	w := postForm(newTestConsole(f), "/runs/r1/do", form)
	assertPageShows(t, w, `id="do-retry" open`, "Provide these again: token.", "<option selected>build</option>", `name="secret.token" type="password"`)
	form.Set("secret.token", "hunter22")
	if w := postForm(newTestConsole(f), "/runs/r1/do", form); w.Code != 303 || got.Secrets["token"] != "hunter22" || got.From != "build" {
		t.Errorf("%d, asked %+v", w.Code, got)
	}
}

func TestRun_ShowsTimeBreakdownWhenFinished(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	r := f[events.VerbGet].(events.RunView)
	end := r.Path[1].EnteredAt.Add(3 * time.Minute)
	r.Status, r.Outcome, r.EndedAt, r.Path[1].LeftAt, r.Path[1].Outcome = "done", "succeeded", &end, &end, "succeeded"
	f[events.VerbGet] = r
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs/r1"), `x="0.0" width="248.0"`, "build: 1m", `class="f-people" x="250.0" width="748.0"`, "1m running", "3m waiting for approval")
}

func TestRun_ShowsWhenDeferredApprovalTakesEffect(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	at := time.Now()
	deferred := func(by string, delay time.Duration) events.DecisionView {
		return events.DecisionView{State: "approve", Visit: 1, By: by, Decision: events.Defer, At: at, From: new(at.Add(delay))}
	}
	changeRun(f, func(r *events.RunView) {
		r.Decisions = []events.DecisionView{deferred("li", time.Hour), deferred("zoe", undoWindow)}
	})
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs/r1"),
		"<b>li</b> approved at", ", effective "+string(localTimeHTML(at.Add(time.Hour))), "<b>zoe</b> approved at "+string(localTimeHTML(at))+"</div>")
}

func TestRun_ShowsUndeliveredNotificationsAndSkippedMembers(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	changeRun(f, func(r *events.RunView) { r.Untold = []string{"Gave up on a notification to all"} })
	f[events.VerbEvents] = func(body []byte) any {
		var q events.ReadEvents
		if err := json.Unmarshal(body, &q); err != nil {
			return err
		}
		return events.EventPage{Events: slices.DeleteFunc([]events.Event{
			{Type: events.MemberLeft, Data: json.RawMessage(`{"state":"ship.eu"}`)},
			{Type: events.NotificationFailed, Data: json.RawMessage(`{"channel":"all"}`)},
		}, func(e events.Event) bool { return !slices.Contains(q.Types, e.Type) })}
	}
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs/r1"), "Gave up on a notification to all.", "Activity", "Could not notify all", "Skipped ship.eu")
}

func TestDecision_RefusalSaysSo(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	f[events.VerbDecide] = events.Answer{Status: events.StatusRefused, Code: events.CodeConflict, Reason: "marta has already approved"}
	w := postForm(newTestConsole(f), "/runs/r1/decide", url.Values{"do": {"approve"}, "state": {"approve"}, "content": {"sha256:now"}})
	if w.Code != 409 {
		t.Errorf("status %d", w.Code)
	}
	assertPageShows(t, w, "Your decision was not accepted: marta has already approved.")
}

func TestActivity_GateExpressionIsOnlyADetail(t *testing.T) {
	t.Parallel()
	var page events.EventPage
	gateError := &events.TaskError{Code: events.CodeGate, Message: "gate \"risk\" failed\nscan.high == 0 is false"}
	for eventType, h := range map[string]events.Happening{
		events.GateEvaluated: {State: "verify", Outcome: events.Failed, Reasons: []string{"risk: scan.high == 0 is false"}},
		events.StateLeft:     {State: "verify", Outcome: events.Failed, Error: gateError},
		events.RunFinished:   {Outcome: events.Failed, Error: gateError},
	} {
		data, err := json.Marshal(h)
		if err != nil {
			t.Fatal(err)
		}
		page.Events = append(page.Events, events.Event{Type: eventType, Time: time.Now(), Data: data})
	}
	f := fakeWithWaitingRun()
	f[events.VerbEvents] = page
	body := httpGet(newTestConsole(f), "marta's", "/runs/r1").Body.String()
	assertContainsAll(t, body, "verify failed: gate &#34;risk&#34; failed<", "<summary>Failed conditions</summary><p><code>risk: scan.high == 0 is false<")
	if n := strings.Count(body, "scan.high"); n != 1 {
		t.Errorf("the expression is shown %d times", n)
	}
}
