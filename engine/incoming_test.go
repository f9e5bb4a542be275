package engine

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

const incomingRolesYAML = `apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {auditor: {users: [ana]}, cart: {users: [li]}}
  permissions:
    - {roles: [auditor], allow: [run.read]}
    - {roles: [cart], allow: [run.read], workflows: [cart]}
`

func TestShowIncoming_ExplainsEachTrigger(t *testing.T) {
	const pushed = "dev.cdeventsx.penstock-branch.pushed.*"
	m, deliver := connectGitHub(t, incomingRolesYAML+
		triggeredWorkflow("cart", pushed, `"cart/main.go" in event.data.customData.paths`)+
		triggeredWorkflow("merges", "dev.cdevents.change.merged.*", "true")+
		triggeredWorkflow("search", pushed, `event.data.customData.repository == "acme/search"`)+
		triggeredWorkflow("typo", pushed, "event.data.customData.frok"), http.NotFound)
	for _, id := range []string{"d1", "d2", "d3"} {
		deliver("push", id, string(pushPayload("cart/main.go", "a")))
	}
	var list events.IncomingList
	eventually(t, "the events are listed", func() bool {
		m.mustRequest(t, events.VerbIncomingList, events.ListIncoming{}, &list)
		return len(list.Events) == 3
	})
	var page, rest events.IncomingList
	m.mustRequest(t, events.VerbIncomingList, events.ListIncoming{Limit: 2}, &page)
	m.mustRequest(t, events.VerbIncomingList, events.ListIncoming{Before: page.Next}, &rest)
	if got := fmt.Sprint(append(page.Events, rest.Events...)); got != fmt.Sprint(list.Events) || rest.Next != 0 {
		t.Errorf("the pages have %s, want %v", got, list.Events)
	}

	show := func(q events.ShowIncoming) (e events.IncomingEvent, results string) {
		m.mustRequest(t, events.VerbIncomingShow, q, &e)
		for _, r := range e.Triggers {
			results += r.Workflow + "=" + r.Result + " "
		}
		return e, strings.TrimSpace(results)
	}
	newest := list.Events[0]
	const recorded = "cart=matched merges=otherType search=conditionFalse typo=error"
	for _, name := range []string{events.LatestIncoming, newest.ID, newest.Cause.ID} {
		e, results := show(events.ShowIncoming{Event: name})
		if e.ID != newest.ID || e.Outcome != "matched" || len(e.Runs) != 1 || results != recorded {
			t.Fatalf("%s: %+v", name, e)
		}
		if !strings.Contains(fmt.Sprint(e.Fields), "branch:main") || !strings.Contains(fmt.Sprint(e.Triggers[2].When), "acme/shop") || !strings.Contains(e.Triggers[3].Error, "frok") {
			t.Errorf("%s: fields %v, triggers %+v", name, e.Fields, e.Triggers)
		}
	}

	m.mustRequest(t, events.VerbApply, events.Apply{ID: "b", Files: []events.SourceFile{{Name: "d.yaml", Content: triggeredWorkflow("typo", pushed, "!event.data.customData.fork")}}}, &events.Applied{})
	if _, results := show(events.ShowIncoming{Event: newest.ID}); results != recorded {
		t.Errorf("after a change of definitions: %s", results)
	}
	if _, results := show(events.ShowIncoming{Event: newest.ID, Workflow: "typo", Current: true}); results != "typo=matched" {
		t.Errorf("with the active definitions: %s", results)
	}
	for _, name := range []string{"0123456789abcdef", "no such.event >"} {
		if reason := m.mustReject(t, events.VerbIncomingShow, events.ShowIncoming{Event: name}); !strings.Contains(reason, "not found") {
			t.Errorf("%s: %s", name, reason)
		}
	}

	m.mustRequest(t, events.VerbOwner, events.NameOwner{Source: "apply"}, nil)
	for verb, request := range map[string]any{events.VerbIncomingList: events.ListIncoming{}, events.VerbIncomingShow: events.ShowIncoming{Event: newest.ID}} {
		if ana, li := m.requestAs(t, "ana", verb, request), m.requestAs(t, "li", verb, request); ana.Code != "" || li.Code != events.CodeDenied {
			t.Errorf("%s: ana gets %q, li gets %q", verb, ana.Code, li.Code)
		}
	}
}
