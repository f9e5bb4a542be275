// Package cdevents converts Penstock events to CDEvents (https://cdevents.dev), for
// tools that measure or visualize delivery across many systems.
package cdevents

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Version is the version of CDEvents that From writes.
const Version = "0.5.1"

const (
	prefix = "dev.cdevents."
	suffix = ".0.3.0" // version suffix, which is the same for every CDEvents type used here
)

// Types returns the event types that From can produce.
func Types() []string {
	var types []string
	for _, what := range []string{"pipelinerun.started", "pipelinerun.finished", "taskrun.started", "taskrun.finished", "build.started", "build.finished",
		"artifact.packaged", "testsuiterun.started", "testsuiterun.finished", "service.deployed", "service.rolledback", "service.removed",
		"environment.modified", "environment.deleted"} {
		types = append(types, prefix+what+suffix)
	}
	return types
}

// object is a JSON object. converter.add omits empty strings from a subject's content.
type object map[string]any

// From converts a Penstock event to zero or more CDEvents, in order. site is the
// server's URL, used for links to runs; it may be empty. The same event always yields
// the same IDs, so receivers can detect duplicates.
func From(e *events.Event, site string) []events.Event {
	if !strings.HasPrefix(e.Type, events.TypePrefix) {
		return nil
	}
	h, err := events.DecodeHappening(e)
	if err != nil {
		return nil
	}
	c := &converter{e: e, h: h, id: e.ID, at: e.Time.UTC(), runURL: strings.TrimSuffix(site, "/") + "/runs/" + h.Run}
	if site == "" {
		c.runURL = "urn:penstock:run:" + h.Run
	}
	switch e.Type {
	case events.RunStarted:
		c.add("pipelinerun.started", h.Run, object{"pipelineName": h.Workflow, "uri": c.runURL})
	case events.RunFinished:
		c.add("pipelinerun.finished", h.Run, object{"pipelineName": h.Workflow, "uri": c.runURL, "outcome": outcome(h.Outcome), "errors": errorText(h)})
	case events.TaskStarted:
		c.addTaskStarted(c.at)
	case events.TaskFinished:
		c.addTaskFinished()
	case events.EnvironmentDeployed:
		if h.Artifact == "" { // a deployment without an artifact removes the application
			c.add("service.removed", h.Workflow, object{"environment": object{"id": h.Environment}})
			break
		}
		c.addServiceEvent("service.deployed")
	case events.EffectUndone:
		if h.Environment != "" && h.Artifact != "" && !strings.Contains(h.Environment, "@") { // feature flags produce no service events
			c.addServiceEvent("service.rolledback")
		}
	case events.DefinitionApplied:
		c.addEnvironmentEvents("environment.modified")
	case events.DefinitionRemoved:
		c.addEnvironmentEvents("environment.deleted")
	}
	return c.out
}

type converter struct {
	e      *events.Event
	h      *events.Happening
	id     string // prefix of the generated event IDs
	at     time.Time
	runURL string // link to the run
	out    []events.Event
}

// attemptID identifies a task attempt.
func (c *converter) attemptID() string {
	return fmt.Sprintf("%s/%s/%d", c.h.Run, c.h.State, max(c.h.Attempt, 1))
}

func (c *converter) taskRunContent() object {
	return object{"taskName": c.h.State, "uri": c.runURL, "pipelineRun": object{"id": c.h.Run}}
}

// shortTaskThreshold is the duration within which a task may finish without a start event.
const shortTaskThreshold = 3 * time.Second

// addTaskStarted adds the start events for an attempt. They may be emitted again when
// it finishes, so their IDs are derived from the attempt.
func (c *converter) addTaskStarted(at time.Time) {
	id, end := c.id, c.at
	c.id, c.at = "started", at
	defer func() { c.id, c.at = id, end }()
	c.add("taskrun.started", c.attemptID(), c.taskRunContent())
	switch c.h.Kind {
	case "build":
		c.add("build.started", c.attemptID(), object{})
	case "test":
		c.add("testsuiterun.started", c.attemptID(), object{"environment": object{"id": c.taskEnvironment()}, "testSuite": object{"id": c.h.State}})
	}
}

func (c *converter) addTaskFinished() {
	if took := time.Duration(c.h.DurationMs) * time.Millisecond; c.h.Worker != "" && took < shortTaskThreshold {
		c.addTaskStarted(c.at.Add(-took))
	}
	run := c.taskRunContent()
	run["outcome"], run["errors"] = outcome(c.h.Outcome), errorText(c.h)
	c.add("taskrun.finished", c.attemptID(), run)
	switch c.h.Kind {
	case "build":
		c.addBuildFinished()
	case "test":
		c.add("testsuiterun.finished", c.attemptID(), object{"environment": object{"id": c.taskEnvironment()}, "testSuite": object{"id": c.h.State},
			"outcome": outcome(c.h.Outcome), "reason": errorText(c.h)})
	}
}

// taskEnvironment returns the task's environment, or "workers" if it has none.
func (c *converter) taskEnvironment() string {
	if c.h.Environment != "" {
		return c.h.Environment
	}
	return "workers"
}

func (c *converter) addBuildFinished() {
	text := func(name string) string {
		s, _ := c.h.Outputs[name].(string)
		return s
	}
	artifact := text("image")
	if artifact == "" {
		artifact = text("digest")
	}
	artifact = PURL(artifact, c.h.Workflow)
	c.add("build.finished", c.attemptID(), object{"artifactId": artifact})
	if commit := text("commit"); artifact != "" && commit != "" {
		c.add("artifact.packaged", artifact, object{"change": object{"id": commit}})
	}
}

func (c *converter) addServiceEvent(what string) {
	c.add(what, c.h.Workflow, object{"environment": object{"id": c.h.Environment}, "artifactId": PURL(c.h.Artifact, c.h.Workflow)})
}

func (c *converter) addEnvironmentEvents(what string) {
	for _, d := range c.h.Definitions {
		document, _, _ := strings.Cut(d, " ")
		if name, ok := strings.CutPrefix(document, "Environment/"); ok {
			c.add(what, name, object{"name": name})
		}
	}
}

// add appends an event about a subject. The original event data goes in customData.
func (c *converter) add(what, subject string, content object) {
	id := strings.Join([]string{c.id, what, subject}, "/")
	maps.DeleteFunc(content, func(_ string, v any) bool { return v == "" })
	typ := prefix + what + suffix
	about := object{"specversion": Version, "id": id, "source": c.e.Source, "type": typ, "timestamp": c.at.Format(time.RFC3339Nano)}
	if c.h.Run != "" {
		about["chainId"] = c.h.Run
	}
	data, err := json.Marshal(object{"context": about, "subject": object{"id": subject, "source": c.e.Source, "content": content},
		"customData": json.RawMessage(c.e.Data), "customDataContentType": "application/json"})
	if err != nil {
		return // unreachable: the data was already parsed as JSON
	}
	c.out = append(c.out, events.Event{ID: id, Source: c.e.Source, Type: typ, Subject: subject, Time: c.at, DataContentType: "application/json", Data: data})
}

func outcome(of string) string {
	switch of {
	case events.Succeeded:
		return "success"
	case events.Cancelled, events.Superseded:
		return "cancel"
	case events.Inconclusive:
		return "error"
	}
	return "failure"
}

func errorText(h *events.Happening) string {
	if h.Error == nil {
		return ""
	}
	return h.Error.Code + ": " + h.Error.Message
}

// PURL returns the package URL (https://github.com/package-url/purl-spec) of an
// artifact. The artifact is either a file digest, which is named after the workflow,
// or an image in the form name@sha256:….
func PURL(artifact, workflow string) string {
	name, digest, isImage := strings.Cut(artifact, "@")
	if artifact == "" {
		return ""
	}
	if !isImage {
		return "pkg:generic/" + url.PathEscape(workflow) + "@" + url.QueryEscape(artifact)
	}
	parts := strings.Split(name, "/")
	last, _, _ := strings.Cut(parts[len(parts)-1], ":") // strip the tag
	repository := strings.Join(append(slices.Clone(parts[:len(parts)-1]), last), "/")
	return "pkg:oci/" + url.PathEscape(strings.ToLower(last)) + "@" + url.QueryEscape(digest) + "?repository_url=" + url.QueryEscape(repository)
}
