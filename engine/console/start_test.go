package console

import (
	"encoding/json"
	"net/url"
	"reflect"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

var releaseWorkflow = events.WorkflowView{Name: "release", Start: true, Inputs: []events.InputView{
	{Name: "commit", Type: "string", Pattern: "^[0-9a-f]{4}$", Description: "the commit"},
	{Name: "title", Type: "string", Default: "a change"},
	{Name: "size", Type: "string", Enum: []any{"small", "large"}, Default: "small"},
	{Name: "parts", Type: "int", Default: 3},
	{Name: "quiet", Type: "bool", Default: true},
	{Name: "services", Type: "list(string)", Default: []any{"shop", "mail"}},
	{Name: "key", Type: "string", Secret: true},
}}

// fakeRecordingStarts returns a service that offers releaseWorkflow and appends each
// start request to starts.
func fakeRecordingStarts(starts *[]events.StartRun) fakeService {
	return fakeService{
		events.VerbWorkflows: events.Workflows{Workflows: []events.WorkflowView{releaseWorkflow}},
		events.VerbGet: events.RunView{ID: "r1", Workflow: "release", Title: "the one before",
			Inputs: map[string]any{"commit": "beef", "services": []any{"shop"}, "key": "a mask", "gone": 1}},
		events.VerbStart: func(body []byte) any {
			var s events.StartRun
			if err := json.Unmarshal(body, &s); err != nil {
				return err
			}
			*starts = append(*starts, s)
			return events.RunView{ID: "r2"}
		},
	}
}

func assertContainsAll(t *testing.T, body string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(body, text) {
			t.Errorf("%s is missing in\n%s", text, body)
		}
	}
}

func TestStartForm_HasFieldPerInput(t *testing.T) {
	t.Parallel()
	h := newTestConsole(fakeRecordingStarts(nil))
	assertContainsAll(t, httpGet(h, "marta's", "/runs/new?workflow=release&in.commit=cafe").Body.String(),
		`name="in.commit" value="cafe"`, `pattern=".*(?:^[0-9a-f]{4}$).*"`, "The commit.", `value="a change"`, "<option selected>small</option>",
		`type="number" step="1" value="3"`, `value="true" checked`, "\nshop\nmail</textarea>", `name="in.key" type="password"`)
	again := httpGet(h, "marta's", "/runs/new?again=r1").Body.String()
	assertContainsAll(t, again, `name="in.commit" value="beef"`, "\nshop</textarea>", "the one before")
	if strings.Contains(again, "a mask") {
		t.Error("a secret is filled in")
	}
}

func TestStartForm_IsIdempotent(t *testing.T) {
	t.Parallel()
	var starts []events.StartRun
	h := newTestConsole(fakeRecordingStarts(&starts))
	form := url.Values{"id": {"f1"}, "workflow": {"release"}, "in.commit": {"cafe"}, "in.title": {""}, "in.size": {"large"}, "in.parts": {"4"},
		"in.quiet": {"false", "true"}, "in.services": {"shop\r\n mail \r\n\r\n"}, "in.key": {"open sesame"}}
	for range 2 {
		if w := postForm(h, "/runs/new", form); w.Code != 303 || w.Header().Get("Location") != "/runs/r2" {
			t.Fatalf("%d %s", w.Code, w.Body)
		}
	}
	form.Set("in.parts", "5")
	postForm(h, "/runs/new", form)
	want := map[string]any{"commit": "cafe", "title": "", "size": "large", "parts": "4", "quiet": "true", "services": []any{"shop", "mail"}, "key": "open sesame"}
	if len(starts) != 3 || !reflect.DeepEqual(starts[0].Inputs, want) {
		t.Fatalf("%+v", starts)
	}
	if starts[0].ID != starts[1].ID || starts[0].ID == starts[2].ID {
		t.Errorf("the same form twice, and one with another value: %s, %s, %s", starts[0].ID, starts[1].ID, starts[2].ID)
	}
}

func TestStartForm_ShowsFieldErrors(t *testing.T) {
	t.Parallel()
	var starts []events.StartRun
	w := postForm(newTestConsole(fakeRecordingStarts(&starts)), "/runs/new", url.Values{"id": {"f1"}, "workflow": {"release"}, "in.commit": {"master"},
		"in.title": {"<b>mine</b>"}, "in.parts": {"many"}, "in.key": {""}})
	if w.Code != 422 || len(starts) != 0 {
		t.Errorf("%d, started %v", w.Code, starts)
	}
	assertContainsAll(t, w.Body.String(), "does not match the pattern", `value="master"`, "&lt;b&gt;mine", "Expected int, got", "This field is required.", `name="id" value="f1"`)
}

func TestStartForm_ExplainsDeniedAccess(t *testing.T) {
	t.Parallel()
	barred := releaseWorkflow
	barred.Start, barred.WhyNot = false, "ana may: people.yaml:3"
	body := httpGet(newTestConsole(fakeService{events.VerbWorkflows: events.Workflows{Workflows: []events.WorkflowView{barred}}}), "marta's", "/runs/new?workflow=release").Body.String()
	assertContainsAll(t, body, "You cannot start this workflow", "ana may: people.yaml:3.")
	if strings.Contains(body, "in.commit") {
		t.Error("there is a form")
	}
	body = httpGet(newTestConsole(fakeService{events.VerbWorkflows: events.Workflows{Workflows: []events.WorkflowView{barred, {Name: "mail", Start: true}}}}), "marta's", "/runs/new").Body.String()
	if assertContainsAll(t, body, "/runs/new?workflow=mail"); strings.Contains(body, "workflow=release") {
		t.Error("one may choose what one is not allowed to start")
	}
}
