package cdevents_test

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/cdevents"
)

// schemas returns the specification's JSON schemas, by event type.
func schemas(t *testing.T) map[string]*jsonschema.Schema {
	t.Helper()
	c := jsonschema.NewCompiler()
	c.AssertFormat()
	byType := map[string]string{}
	files, err := filepath.Glob("testdata/*.json")
	links, more := filepath.Glob("testdata/links/*.json")
	if err != nil || more != nil {
		t.Fatal(err, more)
	}
	for _, file := range slices.Concat(files, links) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		doc, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		id := doc.(map[string]any)["$id"].(string)
		if err := c.AddResource(id, doc); err != nil {
			t.Fatal(err)
		}
		var s struct {
			Properties struct {
				Context struct {
					Properties struct{ Type struct{ Default string } }
				}
			}
		}
		if json.Unmarshal(text, &s) == nil && s.Properties.Context.Properties.Type.Default != "" {
			byType[s.Properties.Context.Properties.Type.Default] = id
		}
	}
	all := map[string]*jsonschema.Schema{}
	for typ, id := range byType {
		if all[typ], err = c.Compile(id); err != nil {
			t.Fatal(err)
		}
	}
	return all
}

var eventTime = time.Date(2026, 11, 23, 15, 15, 38, 0, time.UTC)

func newEvent(t *testing.T, typ string, h events.Happening) *events.Event {
	t.Helper()
	h.Run, h.Workflow = "3j4qym5tgsvnv6bk", "release"
	data, err := json.Marshal(h)
	if err != nil {
		t.Fatal(err)
	}
	return &events.Event{ID: "e1", Source: "/penstock/run/3j4qym5tgsvnv6bk", Type: typ, Subject: h.Run, Time: eventTime, Data: data}
}

const digest = "sha256:2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae"

func TestFrom_ProducesValidCDEvents(t *testing.T) {
	all, told := schemas(t), map[string]bool{}
	for _, c := range []struct {
		typ  string
		h    events.Happening
		want string // event types, then "|" and a substring of the last event
	}{
		{events.RunStarted, events.Happening{}, `pipelinerun.started|"uri":"https://cd.acme.example/runs/3j4qym5tgsvnv6bk"`},
		{events.RunFinished, events.Happening{Outcome: events.Succeeded}, `pipelinerun.finished|"outcome":"success"`},
		{events.RunFinished, events.Happening{Outcome: events.Rejected}, `pipelinerun.finished|"outcome":"failure"`},
		{events.RunFinished, events.Happening{Outcome: events.Cancelled}, `pipelinerun.finished|"outcome":"cancel"`},
		{events.TaskStarted, events.Happening{State: "scan", Kind: "scan", Attempt: 2, Worker: "w"}, `taskrun.started|"id":"3j4qym5tgsvnv6bk/scan/2"`},
		{events.TaskFinished, events.Happening{State: "scan", Kind: "scan", Attempt: 1, Worker: "w", DurationMs: 60_000, Outcome: events.Failed, Error: &events.TaskError{Code: "tool", Message: "no space"}},
			`taskrun.finished|"errors":"tool: no space"`},
		{events.TaskFinished, events.Happening{State: "build", Kind: "build", Attempt: 1, Worker: "w", DurationMs: 900, Outcome: events.Succeeded, Outputs: map[string]any{"digest": digest, "commit": "1f2e"}},
			`taskrun.started build.started taskrun.finished build.finished artifact.packaged|"change":{"id":"1f2e"}`},
		{events.TaskFinished, events.Happening{State: "test", Kind: "test", Attempt: 1, Worker: "w", Outcome: events.TimedOut},
			`taskrun.started testsuiterun.started taskrun.finished testsuiterun.finished|"outcome":"failure"`},
		{events.TaskFinished, events.Happening{State: "test", Kind: "test", Attempt: 1, Outcome: events.Cancelled}, `taskrun.finished testsuiterun.finished|"outcome":"cancel"`}, // no worker claimed it
		{events.EnvironmentDeployed, events.Happening{Environment: "staging", Artifact: digest}, `service.deployed|"environment":{"id":"staging"}`},
		{events.EnvironmentDeployed, events.Happening{Environment: "staging"}, `service.removed|"environment":{"id":"staging"}`},
		{events.EffectUndone, events.Happening{Environment: "staging", Artifact: digest}, `service.rolledback|"artifactId":"pkg:generic/release@sha256%3A2c26`},
		{events.EffectUndone, events.Happening{State: "migrate"}, ``},
		{events.DefinitionApplied, events.Happening{Definitions: []string{"Workflow/release " + digest, "Environment/staging " + digest}}, `environment.modified|"name":"staging"`},
		{events.DefinitionRemoved, events.Happening{Definitions: []string{"Environment/staging"}}, `environment.deleted|"name":"staging"`},
		{events.ApprovalRequested, events.Happening{}, ``},
	} {
		var types []string
		last := ""
		for _, e := range cdevents.From(newEvent(t, c.typ, c.h), "https://cd.acme.example/") {
			if err := e.Validate(); err != nil {
				t.Error(err)
			}
			v, err := jsonschema.UnmarshalJSON(bytes.NewReader(e.Data))
			if err != nil {
				t.Fatal(err)
			}
			if all[e.Type] == nil {
				t.Fatalf("%s is no type of CDEvents %s", e.Type, cdevents.Version)
			}
			if err := all[e.Type].Validate(v); err != nil {
				t.Errorf("%s\n%v", e.Data, err)
			}
			types, last, told[e.Type] = append(types, strings.TrimSuffix(strings.TrimPrefix(e.Type, "dev.cdevents."), ".0.3.0")), string(e.Data), true
		}
		want, part, _ := strings.Cut(c.want, "|")
		if strings.Join(types, " ") != want || !strings.Contains(last, part) {
			t.Errorf("%s is told as %q, %s\nwant %s", c.typ, types, last, c.want)
		}
	}
	for _, typ := range cdevents.Types() {
		if !told[typ] {
			t.Errorf("%s is never told", typ)
		}
	}
}

// A short task's start is emitted when it finishes, and may duplicate an earlier start event.
func TestFrom_StartEventIDIsStable(t *testing.T) {
	h := events.Happening{State: "build", Kind: "build", Attempt: 1, Worker: "w"}
	first := cdevents.From(newEvent(t, events.TaskStarted, h), "")
	h.DurationMs = 2000
	again := cdevents.From(newEvent(t, events.TaskFinished, h), "")
	for i, e := range first {
		if again[i].ID != e.ID || again[i].Type != e.Type {
			t.Errorf("it is told as %s, and again as %s", e.ID, again[i].ID)
		}
	}
	if took := eventTime.Sub(again[0].Time); took != 2*time.Second {
		t.Errorf("it began %v before its end", took)
	}
}

func TestPURL(t *testing.T) {
	for artifact, want := range map[string]string{
		digest: "pkg:generic/release@" + strings.ReplaceAll(digest, ":", "%3A"),
		"registry.acme.example:5000/shop/Checkout:1.2@" + digest: "pkg:oci/checkout@" + strings.ReplaceAll(digest, ":", "%3A") + "?repository_url=registry.acme.example%3A5000%2Fshop%2FCheckout",
		"": "",
	} {
		if got := cdevents.PURL(artifact, "release"); got != want {
			t.Errorf("%s is %s, want %s", artifact, got, want)
		}
	}
}
