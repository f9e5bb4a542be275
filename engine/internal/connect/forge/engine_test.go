package forge_test

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/running"
)

const releaseDefinitions = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  title: release ${{ inputs.commit.substring(0, 4) }}
  inputs: {commit: {type: string}, repository: {type: string}}
  initial: approve
  states:
    approve: {approval: {quorum: [{role: administrator, count: 1}], environments: [production], expires: 1h}, next: ship, onFail: stopped}
    ship: {deploy: {environment: production, strategy: recreate, artifact: 'sha256:1'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: probe}
spec:
  inputs: {commit: {type: string}, repository: {type: string}}
  initial: done
  states: {done: {final: succeeded}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {target: {local: {}}}
`

// waitForLine waits for a published line that starts with the given prefix, and
// returns all lines published so far.
func (f *fakeForge) waitForLine(t *testing.T, prefix string) (all []string) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		all = append(all, f.takePublished()...)
		if slices.ContainsFunc(all, func(s string) bool { return strings.HasPrefix(s, prefix) }) {
			return all
		}
	}
	t.Fatalf("it does not show %q, but %q", prefix, all)
	return nil
}

// startOutage makes every request fail. The returned function waits for a request to
// fail and then ends the outage.
func (f *fakeForge) startOutage() (endOutage func()) {
	asked := make(chan struct{}, 100)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.intercept = func(w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(http.StatusBadGateway)
		asked <- struct{}{}
		return true
	}
	return func() {
		<-asked
		f.mu.Lock()
		defer f.mu.Unlock()
		f.intercept = nil
	}
}

func TestMirror_WithRealEngine(t *testing.T) {
	f, dir := newFakeGitHub(t), t.TempDir()
	running.Engine(t, engine.Options{Dir: dir, Owned: true, Listen: "127.0.0.1:0", HTTP: "127.0.0.1:0", Sync: "lazy"})
	cred, err := bus.ReadCredential(filepath.Join(dir, engine.AdminFile))
	if err != nil {
		t.Fatal(err)
	}
	conn, err := bus.Connect(t.Context(), cred)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	ask := func(verb string, request, result any) {
		t.Helper()
		if _, err := conn.Request(t.Context(), verb, request, result); err != nil {
			t.Fatal(err)
		}
	}
	ask(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: releaseDefinitions}}}, nil)
	ask(events.VerbConnectionSet, events.SetConnection{Kind: "github", URL: f.URL, Secrets: map[string]string{"token": "ghp_secret"}}, nil)
	startFakeDeployWorker(t, ask)

	inputs := map[string]any{"commit": commitSHA, "repository": f.URL + "/acme/checkout.git"}
	for i := 0; len(f.takePublished()) == 0; i++ { // runs are published only once the mirror has started
		ask(events.VerbStart, events.StartRun{ID: fmt.Sprint(i), Workflow: "probe", Inputs: inputs}, nil)
		time.Sleep(100 * time.Millisecond)
	}
	var run events.RunView
	ask(events.VerbStart, events.StartRun{ID: "release", Workflow: "release", Inputs: inputs}, &run)
	f.waitForLine(t, "says [**release 1f2e**](http://")
	if len(f.deployments) != 1 || f.deployments[0].state != "queued" {
		t.Errorf("while people are asked there are %d deployments", len(f.deployments))
	}
	resp, err := http.Get(f.releaseStatusURL)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if page, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != 200 || !strings.Contains(string(page), "/runs/"+run.ID) || !strings.Contains(string(page), "Sign in") {
		t.Errorf("%s leads who has not signed in to %s, %v: %s", f.releaseStatusURL, resp.Status, err, page)
	}

	back := f.startOutage()
	ask(events.VerbGet, events.GetRun{Run: run.ID}, &run)
	ask(events.VerbDecide, events.Decide{ID: "1", Run: run.ID, Decision: events.Approve, Content: run.Waiting[0].Content}, nil)
	for run.EndedAt == nil {
		ask(events.VerbGet, events.GetRun{Run: run.ID}, &run)
		time.Sleep(10 * time.Millisecond)
	}
	back()
	got := slices.DeleteFunc(f.waitForLine(t, "changes [**release 1f2e**](http://"), func(shown string) bool { return strings.HasPrefix(shown, "penstock/probe ") })
	want := []string{"penstock/release success: Succeeded", "deployment 10 to production success https://shop.example"}
	if len(got) != 3 || !slices.Equal(got[:2], want) || !strings.Contains(got[2], "Live in [**production**](https://shop.example) since ") {
		t.Errorf("after the outage it shows %q", got)
	}
}

// startFakeDeployWorker starts a worker that reports every deployment as successful.
func startFakeDeployWorker(t *testing.T, ask func(verb string, request, result any)) {
	t.Helper()
	var cred bus.Credential
	ask(events.VerbAuthAdd, events.AddPrincipal{Kind: "worker", Name: "w1"}, &cred)
	running.Worker(t, &cred, "deploy", func() events.Result {
		return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": "sha256:1", "previous": "", "url": "https://shop.example", "instances": 1, "durationMs": 1}}
	})
}
