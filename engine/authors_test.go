package engine

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

const excludeAuthorsState = "approve: {approval: {quorum: [{role: managers, count: 1}], exclude: [authors], binds: [build.digest]}, next: done, onFail: stopped}"

func TestIdentify_AppliesToAllRuns(t *testing.T) {
	s := newDeployHarness(t, workflowDoc("shop", "", excludeAuthorsState))
	for _, name := range []string{"ana", "li"} {
		if _, err := s.broker.AddPrincipal("user", name, ""); err != nil {
			t.Fatal(err)
		}
	}
	const author = "git:dev@shop.example"
	identify := func(as, user string) events.IdentifyAuthor {
		return events.IdentifyAuthor{ID: s.nextRequestID(), Author: "git:Dev@shop.example", As: as, User: user}
	}
	wantApprovers := func(run, want string) {
		t.Helper()
		if w := s.explainRun(run).Waiting[0]; strings.Join(w.Can, " ") != want {
			t.Fatalf("%v can approve, want %q; %v", w.Can, want, w.Cannot)
		}
	}
	first, second := s.startRelease("shop", "v1"), s.startRelease("shop", "v2")
	wantApprovers(first, "")
	if w := s.explainRun(first).Waiting[0]; !strings.HasPrefix(w.Next[0], "penstock identify "+author+" --as USER") {
		t.Errorf("why suggests %q", w.Next)
	}
	s.wantRejected("dev", events.VerbIdentifyAuthor, identify(events.AuthorBot, ""), events.CodeDenied, "run.authors")
	s.wantRejected("ana", events.VerbIdentifyAuthor, identify(events.AuthorUser, "nobody"), events.CodeInvalid, "nobody")
	s.wantRejected("ana", events.VerbIdentifyAuthor, events.IdentifyAuthor{ID: "x", Author: "github:ana", As: events.AuthorBot}, events.CodeInvalid, "not an author")
	if why := s.mustReject(t, events.VerbIdentifyAuthor, identify(events.AuthorBot, "")); !strings.Contains(why, "administrator credential") {
		t.Errorf("an anonymous administrator gets %q", why)
	}

	s.mustSucceed("ana", events.VerbIdentifyAuthor, identify(events.AuthorExternal, ""), nil)
	wantApprovers(first, "li") // the address could be ana's own
	if a := s.tryRequest("ana", events.VerbIdentifyAuthor, identify(events.AuthorExternal, ""), nil); a.Status != events.StatusAlready {
		t.Errorf("ana confirms her own statement: %+v", a)
	}
	wantApprovers(second, "li")
	s.restartEngine()
	third := s.startRelease("shop", "v3")
	wantApprovers(third, "li")

	s.mustSucceed("jonas", events.VerbIdentifyAuthor, identify(events.AuthorExternal, ""), nil)
	wantApprovers(third, "ana li")
	s.mustSucceed("jonas", events.VerbIdentifyAuthor, identify(events.AuthorUser, "li"), nil)
	wantApprovers(third, "ana")
	s.mustSucceed("li", events.VerbIdentifyAuthor, identify(events.AuthorBot, ""), nil)
	wantApprovers(third, "ana") // li cannot clear herself
	s.approve("ana", third)
	s.wantRun(third, events.Succeeded, "")
	s.verifyRecords()
}

func TestCommentCommand_UsesPermissions(t *testing.T) {
	m, deliver := connectGitHub(t, `apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  users: {ana: {identities: ['github:1']}, ben: {identities: ['github:2']}, kim: {identities: ['github:3']}}
  roles: {developers: {users: [ana, kim]}}
  permissions: [{roles: [developers], allow: [run.start]}]
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop}
spec:
  title: ${{ inputs.commit }}
  inputs: {commit: {type: string, default: main}}
  triggers: [{event: 'dev.cdeventsx.penstock-comment.created.*', command: /deploy, inputs: {commit: '${{ event.data.customData.commit }}'}}]
  initial: done
  states: {done: {final: succeeded}}
`, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"updated_at":"2026-05-04T10:00:00Z","head":{"sha":%q}}`, strings.Repeat("f", 40))
	})
	if _, err := m.broker.AddPrincipal("user", "kim", ""); err != nil {
		t.Fatal(err)
	}
	if err := m.broker.RevokePrincipal("user", "kim"); err != nil {
		t.Fatal(err)
	}
	recorded := 0
	result := func() *events.Happening {
		t.Helper()
		var page events.EventPage
		recorded++
		eventually(t, "the event is recorded", func() bool {
			m.mustRequest(t, events.VerbEvents, events.ReadEvents{After: 1, Types: []string{"event.*"}}, &page)
			return len(page.Events) == recorded
		})
		h, err := events.DecodeHappening(&page.Events[recorded-1])
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	exact := strings.Repeat("a", 40)
	for i, c := range []struct {
		account        int
		text, at, want string
	}{
		{1, "/deploy", "10:30", "starts run"},
		{1, "/deploy " + exact + "\r\nthanks", "09:30", "starts run"},
		{1, "/deploy", "09:30", "may be newer than the comment"},
		{1, "/deploy aaaaaaa", "10:30", "full commit hash"},
		{1, "/deployment", "10:30", "not the command"},
		{2, "/deploy", "10:30", "ben is not allowed to start shop"},
		{3, "/deploy", "10:30", "kim was revoked"},
		{9, "/deploy", "10:30", "add 'github:9'"},
	} {
		deliver("issue_comment", fmt.Sprint(i), fmt.Sprintf(`{"action":"created","repository":{"full_name":"acme/shop"},"sender":{"login":"ana","id":%d},
			"issue":{"number":5,"pull_request":{},"user":{"login":"ben","id":2}},"comment":{"body":%q,"created_at":"2026-05-04T%s:00Z"}}`, c.account, c.text, c.at))
		if h := result(); !strings.Contains(h.Reasons[0], c.want) || len(h.Runs) > 0 != (c.want == "starts run") {
			t.Errorf("%q by %d: %q, want %q", c.text, c.account, h.Reasons, c.want)
		}
	}
	m.mustRequest(t, events.VerbPublish, map[string]any{"specversion": "1.0", "id": "claimed", "source": "github/acme/shop", "type": "dev.cdeventsx.penstock-comment.created.0.1.0",
		"data": map[string]any{"customData": map[string]string{"text": "/deploy " + exact, "userId": "github:1"}}}, nil)
	if h := result(); len(h.Runs) > 0 || !strings.Contains(h.Reasons[0], "connected Git provider") {
		t.Errorf("a published event that claims an account: %q", h.Reasons)
	}
	var list events.RunList
	eventually(t, "both runs start", func() bool {
		m.mustRequest(t, events.VerbList, events.ListRuns{}, &list)
		return len(list.Runs) == 2
	})
	var got []string
	for _, r := range list.Runs {
		got = append(got, fmt.Sprint(r.Title[:3], " ", r.RequestedBy, " ", r.Authors))
	}
	if slices.Sort(got); !slices.Equal(got, []string{"aaa ana [ben]", "fff ana [ben]"}) {
		t.Errorf("the runs are %q", got)
	}
}

func TestIdentify_CoversChildRunsRollbacksAndRestores(t *testing.T) {
	const approve = "approve: {approval: {environments: [production], quorum: [{role: managers, count: 1}], exclude: [authors], binds: [build.digest]}, next: production, onFail: stopped}"
	s := newDeployHarness(t, environmentDoc("production"), workflowDoc("shop", "", approve, deployState("production", "done")),
		workflowDoc("parent", "", "child: {workflow: {name: review}, next: done, onFail: stopped}"), `apiVersion: penstock/v1
kind: Workflow
metadata: {name: review}
spec:
  initial: approve
  states:
    approve: {approval: {quorum: [{role: managers, count: 1}], exclude: [authors]}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}`)
	wantAuthor := func(run, user string) {
		t.Helper()
		s.wantRejected(user, events.VerbDecide, events.Decide{ID: s.nextRequestID(), Run: run, Decision: events.Approve, Content: s.explainRun(run).Waiting[0].Content},
			events.CodeDenied, user+" is an author")
	}
	s.mustSucceed("jonas", events.VerbIdentifyAuthor, events.IdentifyAuthor{ID: "1", Author: "git:dev@shop.example", As: events.AuthorUser, User: "ana"}, nil)
	wantAuthor(s.explainRun(s.startRelease("parent", "v1")).Waiting[0].Run, "ana")
	for _, version := range []string{"v1", "v2"} {
		s.approve("li", s.startRelease("shop", version))
	}
	rollback := s.rollBack("jonas", productionRollback).Run.ID
	wantAuthor(rollback, "ana")
	var view events.RunView
	if s.mustSucceed("li", events.VerbGet, events.GetRun{Run: rollback}, &view); !slices.Equal(view.Authors, []string{"ana"}) {
		t.Errorf("approvers see the authors %q", view.Authors)
	}
	s.approve("li", rollback)
	s.wantDeployed("production", "v1 v2 v1")
	s.verifyRecords()

	var backup bytes.Buffer
	if err := s.streamBackup(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	s.stopEngine()
	s.dir = t.TempDir()
	if _, err := Restore(t.Context(), Options{Dir: s.dir}, bytes.NewReader(backup.Bytes())); err != nil {
		t.Fatal(err)
	}
	s.startEngine()
	var stopped events.Epochs
	s.mustRequest(t, events.VerbNewEpoch, events.NewEpoch{}, &stopped)
	for _, p := range stopped.Epochs {
		s.mustRequest(t, events.VerbNewEpoch, events.NewEpoch{Partition: &p.Partition, Reason: "checked", Confirm: true}, nil)
	}
	wantAuthor(s.startRelease("shop", "v3"), "ana")
}
