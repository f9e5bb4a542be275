package console

import (
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// largeListService responds with n of everything that has no limit of its own.
func largeListService(n int) fakeService {
	var list events.Workflows
	var documents []events.DefinitionText
	var changes events.DefinitionLog
	var log events.AuditPage
	var change events.DefinitionChange
	flag, metrics := events.FlagView{Name: "checkout"}, events.Measures{Total: events.Measure{Deployments: n}}
	for i := range n {
		name := fmt.Sprintf("service%04d", i)
		list.Workflows = append(list.Workflows, events.WorkflowView{Name: name, Start: true})
		documents = append(documents, newDefinitionText("TaskKind", name, "metadata: {name: "+name+"}"))
		flag.Environments = append(flag.Environments, events.FlagPlaceView{Environment: name, May: []string{"off"}})
		metrics.Services, metrics.Environments = append(metrics.Services, events.Measure{Service: name}), append(metrics.Environments, events.Measure{Environment: name})
		metrics.Time = append(metrics.Time, events.TimeSpent{Workflow: name, Tasks: events.Span{Of: 1, Median: 1}})
		log.Entries = append(log.Entries, events.AuditEntry{Seq: uint64(i), By: name, Verb: events.VerbEnvHold})
		change.Definitions, change.Meaning = append(change.Definitions, events.ChangedDefinition{Name: name}), append(change.Meaning, events.Meaning{Text: name})
		changes.Changes = append(changes.Changes, events.DefinitionChange{By: name})
	}
	changes.Changes = append(changes.Changes, change)
	return withDefinitions(fakeService{events.VerbWorkflows: list, events.VerbFlags: events.Flags{Flags: []events.FlagView{flag}},
		events.VerbMeasures: metrics, events.VerbAuditLog: log, events.VerbAuditDefinitions: changes}, documents...)
}

func TestPages_WeightIsBounded(t *testing.T) {
	t.Parallel()
	small, large := newTestConsole(largeListService(300)), newTestConsole(largeListService(900))
	for _, path := range []string{"/workflows", "/runs/new", "/definitions", "/flags", "/flags/checkout", "/measures", "/audit", "/audit/definitions", "/jump?q=service"} {
		before, after := httpGet(small, "marta's", path), httpGet(large, "marta's", path)
		if size := after.Body.Len(); after.Code != 200 || !strings.Contains(after.Body.String(), "service0") || size > 300_000 || size > before.Body.Len()+1000 {
			t.Errorf("%s: status %d, and grew from %d to %d bytes", path, after.Code, before.Body.Len(), size)
		}
	}
}

func TestPaginate_FiltersAndPages(t *testing.T) {
	t.Parallel()
	h := newTestConsole(largeListService(250))
	for path, want := range map[string][]string{
		"/workflows":                     {"service0000", "service0099", "Showing 1–100 of 250", `href="?page=2"`},
		"/workflows?page=99&text=SERV":   {"service0200", "Showing 201–250 of 250", `href="?page=2&amp;text=SERV"`},
		"/workflows?page=-1&text=ce0249": {`href="/workflows/service0249"`},
		"/workflows?text=nothing":        {"No workflows match"},
		"/runs/new?text=nothing":         {"No workflows match"},
		"/definitions?text=nothing":      {"No definitions match"},
	} {
		assertPageShows(t, httpGet(h, "marta's", path), want...)
	}
}
