package forge_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/forge"
	"github.com/penstock-cd/penstock/events"
)

// providerCases lists every supported Git provider with its fake.
var providerCases = []struct {
	name, kind string
	fake       func(*testing.T) *fakeForge
}{
	{"GitHub", connect.GitHub, newFakeGitHub},
	{"Gitea", connect.Gitea, newFakeGitea},
	{"GitLab", connect.GitLab, newFakeGitLab},
	{"Bitbucket Cloud", connect.Bitbucket, newFakeBitbucketCloud},
	{"Bitbucket Data Center", connect.Bitbucket, newFakeDataCenter},
}

// mirroredRun is a fake run whose changes a test passes to a mirror.
type mirroredRun struct {
	*testing.T
	mirror     connect.Mirror
	run        events.RunView
	memory     []byte
	nextUpdate time.Time
}

func newMirroredRun(t *testing.T, kind string, f *fakeForge, change ...func(*connect.Connection)) *mirroredRun {
	t.Helper()
	c := connect.Connection{Name: "forge", Kind: kind, URL: f.URL, Secrets: map[string]string{connect.SecretToken: "ghp_secret", connect.SecretWebhook: "s"}}
	for _, f := range change {
		f(&c)
	}
	source := &events.RunSource{Repository: f.URL + "/acme/checkout.git", Commit: commitSHA, Branch: "main"}
	ask := func(_ context.Context, _ string, request, result any) error {
		if request.(events.GetRun).Run == "r1" {
			result.(*events.RunView).Source = source
		}
		return nil
	}
	m := forge.Mirrors(forge.Options{Ask: ask, Connections: []connect.Connection{c}, Log: slog.New(slog.DiscardHandler),
		Link: func(run string) string { return "https://penstock.example/runs/" + run }})["forge"]
	l := &mirroredRun{T: t, mirror: m, run: events.RunView{ID: "r1", Workflow: "release", Title: "release 1f2e", Status: "running", StartedAt: time.Now().Add(-time.Minute),
		Source: new(*source)}}
	if c.URL == "" {
		forge.SetCloudAPIRoot(m, f.URL+"/2.0/")
		l.run.Source.Repository = "https://bitbucket.org/acme/checkout"
	}
	return l
}

var eventTime = time.Date(2026, 12, 24, 10, 4, 0, 0, time.UTC)

func newEvent(typ string, h events.Happening) events.Event {
	data, _ := json.Marshal(h)
	return events.Event{Type: typ, Time: eventTime, Data: data}
}

// update passes the run's new status and events to the mirror.
func (l *mirroredRun) update(status, short string, news ...events.Event) error {
	l.Helper()
	l.run.Status, l.run.Short = status, short
	for i := range news {
		if !l.mirror.Shows(&news[i]) {
			l.Errorf("it does not show %s", news[i].Type)
		}
	}
	shown, err := l.mirror.Update(l.Context(), connect.Change{Run: &l.run, News: news, Before: l.memory})
	if shown.Memory != nil || err == nil {
		l.memory, l.nextUpdate = shown.Memory, shown.Again
	}
	return err
}

func (l *mirroredRun) mustUpdate(status, short string, news ...events.Event) {
	l.Helper()
	if err := l.update(status, short, news...); err != nil {
		l.Error(err)
	}
}

// finish completes the run with the given outcome.
func (l *mirroredRun) finish(outcome, short string, news ...events.Event) {
	l.Helper()
	l.run.Outcome, l.run.EndedAt, l.run.Waiting, l.run.Ahead = outcome, &eventTime, nil, nil
	l.mustUpdate("done", short, append(news, newEvent(events.RunFinished, events.Happening{Outcome: outcome}))...)
}

// requestApproval makes the run wait for approval to deploy to production.
func (l *mirroredRun) requestApproval() {
	l.run.Ahead = []events.StateAhead{{State: "production", Kind: "deploy"}, {State: "done", Kind: "final"}}
	l.run.Waiting = []events.WaitReason{{What: "approval", Can: []string{"marta", "li"}}}
	l.mustUpdate("waiting", "Waiting for release-manager to approve production", newEvent(events.ApprovalRequested, events.Happening{State: "approve", Environments: []string{"production"}}))
}

// startDeployment makes the run start deploying to production.
func (l *mirroredRun) startDeployment() {
	l.run.Ahead, l.run.Waiting, l.run.Path = nil, nil, []events.Step{{State: "production", Kind: "deploy"}}
	l.mustUpdate("running", "Running the deploy task on w1", newEvent(events.EnvironmentQueued, events.Happening{State: "production", Environment: "production"}),
		newEvent(events.EnvironmentGranted, events.Happening{State: "production", Environment: "production"}))
}

var deployedEvent = newEvent(events.EnvironmentDeployed, events.Happening{State: "production", Environment: "production", URL: "https://shop.example"})

func TestMirror_PublishesRunLifecycle(t *testing.T) {
	const asked = "says [**release 1f2e**](https://penstock.example/runs/r1): Waiting for release-manager to approve production. Approvers: marta and li"
	const going = "changes [**release 1f2e**](https://penstock.example/runs/r1): In progress / - Deploying to **production**"
	const there = "changes [**release 1f2e**](https://penstock.example/runs/r1): Succeeded / - Live in [**production**](https://shop.example) since Dec 24, 2026 10:04 UTC"
	want := map[string][]string{
		"GitHub": {
			"penstock/release pending: Running the build task on w1",
			"penstock/release pending: Waiting for release-manager to approve production", "deployment 10 to production queued", asked,
			"penstock/release pending: Running the deploy task on w1", "deployment 10 to production in_progress", going,
			"penstock/release success: Succeeded", "deployment 10 to production success https://shop.example", there},
		"Gitea": {
			"penstock/release pending: Running the build task on w1",
			"penstock/release pending: Waiting for release-manager to approve production", asked,
			"penstock/release pending: Running the deploy task on w1", going,
			"penstock/release success: Succeeded", there},
		"GitLab": { // a running status cannot return to pending or change its description
			"penstock/release running: release 1f2e", asked,
			"deployment 10 of main to production running", going,
			"penstock/release success: Succeeded", "deployment 10 to production success", "environment https://shop.example", there},
		"Bitbucket Cloud": {
			"penstock/release INPROGRESS: Running the build task on w1",
			"penstock/release INPROGRESS: Waiting for release-manager to approve production", asked,
			"penstock/release INPROGRESS: Running the deploy task on w1", going,
			"penstock/release SUCCESSFUL: Succeeded", there},
		"Bitbucket Data Center": {
			"penstock/release INPROGRESS: Running the build task on w1",
			"penstock/release INPROGRESS: Waiting for release-manager to approve production", "deployment to production PENDING", asked,
			"penstock/release INPROGRESS: Running the deploy task on w1", "deployment to production IN_PROGRESS", going,
			"penstock/release SUCCESSFUL: Succeeded", "deployment to production SUCCESSFUL https://shop.example", there},
	}
	for _, k := range providerCases {
		t.Run(k.name, func(t *testing.T) {
			f := k.fake(t)
			l := newMirroredRun(t, k.kind, f, func(c *connect.Connection) {
				if k.name == "Bitbucket Cloud" {
					c.URL = ""
				}
			})
			l.mustUpdate("running", "Running the build task on w1", newEvent(events.RunStarted, events.Happening{}))
			l.requestApproval()
			l.startDeployment()
			l.finish(events.Succeeded, "Succeeded", deployedEvent)
			if got := f.takePublished(); !slices.Equal(got, want[k.name]) {
				t.Errorf("it has shown\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want[k.name], "\n"))
			}
			asked := f.requestCount
			l.finish(events.Succeeded, "Succeeded", deployedEvent)
			if f.requestCount != asked {
				t.Errorf("a state that is shown has cost %d requests", f.requestCount-asked)
			}
			l.memory = nil // simulates a crash before the state was stored
			l.finish(events.Succeeded, "Succeeded", deployedEvent)
			if body := f.onlyCommentBody(t); strings.Count(body, "release 1f2e") != 1 || len(f.deployments) > 1 {
				t.Errorf("a repetition has made %d deployments and the comment %s", len(f.deployments), body)
			}
		})
	}
}

func TestMirror_MapsEveryOutcome(t *testing.T) {
	for outcome, want := range map[string][]string{
		events.Failed: {"failure", "failure", "failed", "FAILED"}, events.Rejected: {"failure", "failure", "failed", "FAILED"}, events.Expired: {"failure", "failure", "failed", "FAILED"},
		events.Cancelled: {"error", "error", "canceled", "CANCELLED"}, events.Superseded: {"error", "error", "canceled", "CANCELLED"},
	} {
		for i, k := range slices.DeleteFunc(slices.Clone(providerCases), func(k struct {
			name, kind string
			fake       func(*testing.T) *fakeForge
		}) bool {
			return k.name == "Bitbucket Cloud"
		}) {
			f := k.fake(t)
			l := newMirroredRun(t, k.kind, f, func(c *connect.Connection) { c.NoComments = true })
			l.startDeployment()
			f.takePublished()
			l.finish(outcome, outcome+" in state stopped")
			got := f.takePublished()
			if len(got) == 0 || got[0] != "penstock/release "+want[i]+": "+outcome+" in state stopped" {
				t.Errorf("%s shows %s as %q", k.name, outcome, got)
			}
			if k.name != "Gitea" && (len(got) != 2 || !strings.HasSuffix(got[1], "to production "+want[i])) {
				t.Errorf("%s shows the deployment of what was %s as %q", k.name, outcome, got)
			}
		}
	}
}

func TestMirror_RollbackDeactivatesDeployment(t *testing.T) {
	f := newFakeGitHub(t)
	l := newMirroredRun(t, connect.GitHub, f)
	l.run.Path = []events.Step{{State: "production", Kind: "deploy"}}
	l.mustUpdate("waiting", "production waits for approval", newEvent(events.ApprovalRequested, events.Happening{State: "production", Environments: []string{"production"}}))
	if got := f.takePublished(); !slices.Contains(got, "deployment 10 to production queued") {
		t.Errorf("while the environment asks for people, it has shown %q", got)
	}
	l.startDeployment()
	l.mustUpdate("running", "Running the test task on w1", deployedEvent)
	l.finish(events.Failed, "failed in state stopped: gate: 2 tests failed", newEvent(events.EffectUndone, events.Happening{State: "production", Environment: "production"}))
	got := f.takePublished()
	if want := "deployment 10 to production inactive"; !slices.Contains(got, want) || !strings.Contains(got[len(got)-1], "failed in state stopped: gate: 2 tests failed / - Rolled back in **production**") {
		t.Errorf("it has shown %q", got)
	}
}

func TestMirror_RetriesOutageWithoutDuplicates(t *testing.T) {
	f := newFakeGitHub(t)
	l := newMirroredRun(t, connect.GitHub, f)
	before, after := map[string]bool{}, map[string]bool{}
	first := func(seen map[string]bool, r *http.Request) bool {
		key := r.Method + r.URL.Path
		defer func() { seen[key] = true }()
		return !seen[key]
	}
	f.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		if !first(before, r) {
			return false
		}
		w.WriteHeader(http.StatusServiceUnavailable)
		return true
	}
	f.dropResponse = func(r *http.Request) bool { return first(after, r) }
	l.run.Path = []events.Step{{State: "production", Kind: "deploy"}}
	news := []events.Event{newEvent(events.EnvironmentGranted, events.Happening{State: "production", Environment: "production"}), deployedEvent}
	for range 40 {
		err := l.update("running", "Running the test task on w1", news...)
		if err == nil {
			break
		}
		if _, busy := errors.AsType[*connect.Busy](err); !busy {
			t.Fatalf("an outage is %v", err)
		}
	}
	if len(f.deployments) != 1 || f.deployments[0].state != "success" || !strings.Contains(f.onlyCommentBody(t), "Live in") {
		t.Errorf("after the outage there are %d deployments: %q", len(f.deployments), f.takePublished())
	}
}

func TestMirror_FollowsRenamedRepository(t *testing.T) {
	f := newFakeGitHub(t)
	l := newMirroredRun(t, connect.GitHub, f)
	l.run.Source.Repository = strings.Replace(f.URL, "http://", "ssh://git@", 1) + "/acme/old.git"
	l.finish(events.Succeeded, "Succeeded", deployedEvent)
	if got := f.takePublished(); len(got) != 3 {
		t.Errorf("it has shown %q", got)
	}
}

func TestMirror_MissingPermissionDisablesOneFeature(t *testing.T) {
	f := newFakeGitHub(t)
	f.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.Contains(r.URL.Path, "deployments") {
			return false
		}
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, `{"message":"Resource not accessible by personal access token"}`)
		return true
	}
	l := newMirroredRun(t, connect.GitHub, f)
	err := l.update("running", "verify", deployedEvent)
	if _, refused := errors.AsType[*connect.Refused](err); !refused || !strings.Contains(err.Error(), "deployments of acme/checkout") {
		t.Errorf("it says %v", err)
	}
	asked := f.requestCount
	l.finish(events.Succeeded, "Succeeded") // after the denial, the mirror skips deployments without reporting an error
	if got := f.takePublished(); len(got) != 4 || f.requestCount-asked != 3 {
		t.Errorf("with %d requests it has shown %q", f.requestCount-asked, got)
	}
}

func TestMirror_RunsOfOneCommitShareComment(t *testing.T) {
	f := newFakeGitHub(t)
	for i := range 250 { // add enough comments to put Penstock's on the third page
		f.comments = append(f.comments, &fakeComment{ID: 1000 + i, Body: "a word"})
	}
	first, second := newMirroredRun(t, connect.GitHub, f), newMirroredRun(t, connect.GitHub, f)
	second.run.ID, second.run.Workflow, second.run.Title = "r2", "docs", "docs 1f2e"
	first.requestApproval()
	second.requestApproval()
	again := newMirroredRun(t, connect.GitHub, f) // a newer run of the same workflow
	again.run.ID, again.run.StartedAt = "r3", time.Now()
	again.finish(events.Failed, "failed in state stopped: no luck")
	first.finish(events.Cancelled, "cancelled in state stopped")
	ours := slices.DeleteFunc(slices.Clone(f.comments), func(r *fakeComment) bool { return r.Body == "a word" })
	if len(ours) != 1 {
		t.Fatalf("there are %d comments", len(ours))
	}
	body := ours[0].Body
	if !strings.Contains(body, "docs 1f2e") || !strings.Contains(body, "no luck") || strings.Contains(body, "cancelled") || strings.Count(body, "release 1f2e") != 1 {
		t.Errorf("the comment is %s", body)
	}
	f.deleteComments()
	second.finish(events.Succeeded, "Succeeded")
	if len(f.comments) != 0 {
		t.Error("a comment that somebody has deleted was made again")
	}
}

func TestMirror_ChildRunPublishesDeploymentButNoStatus(t *testing.T) {
	f := newFakeGitHub(t)
	child := func(id, title string) *mirroredRun {
		l := newMirroredRun(t, connect.GitHub, f)
		l.run.ID, l.run.Workflow, l.run.Title, l.run.Parent = id, "region", title, "r1"
		return l
	}
	child("c1", "eu").finish(events.Failed, "failed in state stopped")
	child("c2", "us").finish(events.Succeeded, "Succeeded", deployedEvent)
	if got := f.takePublished(); strings.Contains(strings.Join(got, ""), "penstock/region") || len(f.deployments) != 1 || !strings.Contains(f.onlyCommentBody(t), "**eu**") || !strings.Contains(f.onlyCommentBody(t), "**us**") {
		t.Errorf("it has shown %q", got)
	}
	alone := child("c3", "other")
	alone.run.Parent = "of another commit"
	alone.finish(events.Succeeded, "Succeeded")
	if got := f.takePublished(); len(got) != 1 || !strings.HasPrefix(got[0], "penstock/region success") {
		t.Errorf("it has shown %q", got)
	}
}

func TestMirror_SkipsUnneededComments(t *testing.T) {
	f := newFakeGitHub(t)
	l := newMirroredRun(t, connect.GitHub, f)
	l.mustUpdate("running", "build")
	l.finish(events.Succeeded, "Succeeded")
	quiet := newMirroredRun(t, connect.GitHub, f, func(c *connect.Connection) { c.NoComments = true })
	quiet.requestApproval()
	f.merged = false
	pushed := newMirroredRun(t, connect.GitHub, f)
	pushed.requestApproval()
	pushed.startDeployment()
	pushed.finish(events.Succeeded, "Succeeded", deployedEvent)
	if len(f.comments) != 0 {
		t.Errorf("there is the comment %s", f.comments[0].Body)
	}
}

func TestMirror_StaysBelowStatusLimit(t *testing.T) {
	f := newFakeGitHub(t)
	l := newMirroredRun(t, connect.GitHub, f, func(c *connect.Connection) { c.NoComments = true })
	for i := range 600 {
		l.mustUpdate("running", fmt.Sprint("round ", i))
		if i == 0 {
			l.mustUpdate("running", "another reason")
			if wait := time.Until(l.nextUpdate); wait < 20*time.Second || wait > 30*time.Second || f.statusCount != 1 {
				t.Errorf("another reason alone is told after %s, with %d statuses so far", wait, f.statusCount)
			}
		}
		l.mustUpdate("waiting", "for people")
	}
	l.finish(events.Succeeded, "Succeeded")
	if f.statusCount > 500 || f.lastStatusState != "success" {
		t.Errorf("after %d statuses the run is shown as %s", f.statusCount, f.lastStatusState)
	}
}

func TestMirror_IgnoresOtherRepositories(t *testing.T) {
	f := newFakeGitHub(t)
	for _, source := range []*events.RunSource{nil, {Commit: commitSHA}, {Commit: commitSHA, Repository: "https://elsewhere.example/acme/checkout"}, {Commit: commitSHA, Repository: "/srv/git/checkout"}} {
		l := newMirroredRun(t, connect.GitHub, f)
		l.run.Source = source
		l.finish(events.Failed, "failed", deployedEvent)
	}
	if f.requestCount != 0 {
		t.Errorf("they cost %d requests", f.requestCount)
	}
}

func TestSelectConnection_MatchesHost(t *testing.T) {
	all := []connect.Connection{
		{Name: "github", Kind: connect.GitHub}, {Name: "shop", Kind: connect.GitHub, Repositories: []string{"acme/shop"}},
		{Name: "gitlab", Kind: connect.GitLab, URL: "https://acme.example:8443/gitlab/"}, {Name: "stash", Kind: connect.Bitbucket, URL: "https://stash.example"},
		{Name: "cloud", Kind: connect.Bitbucket}, {Name: "gitea", Kind: connect.Gitea, URL: "https://git.example"},
	}
	for address, want := range map[string]string{
		"https://github.com/acme/checkout.git": "github acme/checkout", "git@github.com:acme/checkout.git": "github acme/checkout", "https://GitHub.com/acme/shop": "shop acme/shop",
		"ssh://git@ssh.github.com:443/acme/checkout": "github acme/checkout", "git@altssh.bitbucket.org:acme/x": "cloud acme/x",
		"https://acme.example:8443/gitlab/a/b/c.git": "gitlab a/b/c", "git@acme.example:a/b/c.git": "gitlab a/b/c", "https://acme.example/gitlab/a/b": " ",
		"https://stash.example/scm/shop/checkout.git": "stash shop/checkout", "ssh://git@stash.example:7999/shop/checkout.git": "stash shop/checkout",
		"https://git.example/a/b/": "gitea a/b", "https://git.example": " ", "acme/checkout": " ", "": " ", "file:///srv/git/a/b": " ", "https://evil.example/github.com/a": " ",
	} {
		name, path := forge.SelectConnection(all, address)
		if got := name + " " + path; got != want && !(name == "" && want == " ") {
			t.Errorf("%s is %q", address, got)
		}
	}
}

func TestEscapeMarkdown(t *testing.T) {
	for in, want := range map[string]string{
		"release 1.2 (final)":                 "release 1.2 (final)",
		"@acme/team fixes #12 and !7":         "&#64;\u200bacme/team fixes &#35;\u200b12 and &#33;\u200b7",
		"a\n/close\n[//]: # (run":             "a /close &#91;//&#93;: &#35;\u200b (run",
		"<img src=x> **b** `c` [d](http://e)": "&#60;img src=x&#62; &#42;&#42;b&#42;&#42; &#96;c&#96; &#91;d&#93;(http:\u200b//e)",
	} {
		if got := forge.EscapeMarkdown(in); got != want {
			t.Errorf("%q is written %q", in, got)
		}
	}
}

func TestMirror_FinalStatusSurvivesRejectedText(t *testing.T) {
	for reason, want := range map[string]string{"Not today 🐛": "Not today", "Not " + rejectedText: ""} {
		f := newFakeGitHub(t)
		newMirroredRun(t, connect.GitHub, f).finish(events.Rejected, reason)
		if !slices.Contains(f.published, strings.TrimSpace("penstock/release failure: "+want)) {
			t.Errorf("%s: published %q", reason, f.published)
		}
	}
}
