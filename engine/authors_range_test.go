package engine

import (
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// newAuthorsHarness returns an engine whose builds are by ben, and whose workflow shop
// needs an approval by ana or li.
func newAuthorsHarness(t *testing.T) *deployHarness {
	const approve = "approve: {approval: {environments: [production], quorum: [{role: managers, count: 1}], exclude: [authors], binds: [build.digest]}, next: production, onFail: stopped}"
	return newDeployHarness(t, environmentDoc("production"), workflowDoc("shop", "", approve, deployState("production", "done")), `apiVersion: penstock/v1
kind: Roles
metadata: {name: accounts}
spec:
  users: {ana: {identities: ['github:1']}, ben: {identities: ['git:dev@shop.example']}}`)
}

func (s *deployHarness) wantApprovalDenied(user, run, reason string) {
	s.t.Helper()
	s.wantRejected(user, events.VerbDecide, events.Decide{ID: s.nextRequestID(), Run: run, Decision: events.Approve, Content: s.explainRun(run).Waiting[0].Content},
		events.CodeDenied, reason)
}

func TestOpener_IsAuthorOfRunsThatTheMergeDidNotStart(t *testing.T) {
	s := newAuthorsHarness(t)
	waiting := s.startRelease("shop", "v1")
	s.mustRequest(t, events.VerbPublish, map[string]any{"specversion": "1.0", "id": "1", "source": "github/acme/shop", "type": "dev.cdevents.change.merged.0.3.0",
		"data": map[string]any{"customData": map[string]string{"commit": s.commitOf("v1"), "openedById": "github:1"}}}, nil)
	s.await("the event", func() bool { return s.recordedEvents > 0 })
	s.runUntilIdle()
	s.wantApprovalDenied("ana", waiting, "ana is an author")
	s.restartEngine()
	s.wantApprovalDenied("ana", s.startRelease("shop", "v1"), "ana is an author")
	s.approve("li", waiting)
	next := s.startRelease("shop", "v2")
	s.approve("ana", next)
	s.wantRun(next, events.Succeeded, "")
	s.verifyRecords()
}

func TestRollback_HoldsApprovalOfWaitingRun(t *testing.T) {
	s := newAuthorsHarness(t)
	s.approve("li", s.startRelease("shop", "v1"))
	second, third := s.startRelease("shop", "v2"), s.startRelease("shop", "v3")
	s.approve("li", second)
	s.approve("li", third) // a newer live version does not hold it
	waiting := s.startRelease("shop", "v4")
	s.approve("li", s.rollBack("jonas", productionRollback).Run.ID)
	s.wantApprovalDenied("ana", waiting, "may have more authors")
	s.mustSucceed("jonas", events.VerbDecide, events.Decide{ID: s.nextRequestID(), Run: waiting, Decision: events.NameAuthors, Authors: []string{"ana"}}, nil)
	s.wantApprovalDenied("ana", waiting, "ana is an author")
	s.approve("li", waiting)
	s.wantDeployed("production", "v1 v2 v3 v2 v4")
	s.verifyRecords()
}

func TestOpener_IsAuthorOfEmittedRun(t *testing.T) {
	s := newDeployHarness(t, `apiVersion: penstock/v1
kind: Workflow
metadata: {name: first}
spec:
  triggers: [{event: com.acme.opened}]
  initial: send
  states:
    send: {emit: {type: com.acme.ready}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: second}
spec:
  triggers: [{event: com.acme.ready}]
  initial: done
  states: {done: {final: succeeded}}`)
	s.mustRequest(t, events.VerbPublish, map[string]any{"specversion": "1.0", "id": "1", "source": "github/acme/shop", "type": "com.acme.opened",
		"data": map[string]any{"customData": map[string]string{"openedById": "github:1"}}}, nil)
	s.await("both runs", func() bool { return len(s.states) == 2 })
	s.runUntilIdle()
	for _, st := range s.runStates() {
		if len(st.Authors) != 1 || st.Authors[0] != "github:1" {
			t.Errorf("the authors of %s are %q", st.Workflow, st.Authors)
		}
	}
	s.verifyRecords()
}
