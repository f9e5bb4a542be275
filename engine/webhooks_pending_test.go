package engine

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

// connectGitHub starts an engine with definitions and a GitHub connection whose API is
// api. It returns a function that delivers a webhook once.
func connectGitHub(t *testing.T, definitions string, api http.HandlerFunc) (m *testEngine, deliver func(event, id, body string)) {
	m = startStandalone(t, func(e *Engine) { e.o.HTTP = "127.0.0.1:0" })
	var done events.Applied
	if m.mustRequest(t, events.VerbApply, events.Apply{ID: "a", Files: []events.SourceFile{{Name: "d.yaml", Content: definitions}}}, &done); len(done.Problems) > 0 {
		t.Fatal(done.Text)
	}
	provider := httptest.NewServer(api)
	t.Cleanup(provider.Close)
	var set events.ConnectionSet
	m.mustRequest(t, events.VerbConnectionSet, events.SetConnection{Kind: connect.GitHub, URL: provider.URL, Secrets: map[string]string{"token": "ghp_1"}}, &set)
	return m, func(event, id, body string) {
		t.Helper()
		mac := hmac.New(sha256.New, []byte(set.Secret))
		mac.Write([]byte(body))
		if status := postWebhook(t, set.Connection.Address, event, id, fmt.Sprintf("sha256=%x", mac.Sum(nil)), []byte(body)); status != http.StatusOK {
			t.Fatalf("delivery %s got status %d", id, status)
		}
	}
}

func startedWorkflows(t *testing.T, m *testEngine) string {
	var list events.RunList
	m.mustRequest(t, events.VerbList, events.ListRuns{}, &list)
	var names []string
	for _, r := range list.Runs {
		names = append(names, r.Workflow)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func triggeredWorkflow(name, event, when string) string {
	return fmt.Sprintf("---\napiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: %s}\nspec:\n  triggers: [{event: '%s', when: 'event.data.customData.branch == \"main\" && %s'}]\n  initial: done\n  states: {done: {final: succeeded}}\n", name, event, when)
}

func TestWebhook_WaitsForUnavailableAPI(t *testing.T) {
	var recovered atomic.Bool
	m, deliver := connectGitHub(t, triggeredWorkflow("cart", "dev.cdevents.change.merged.*", `"cart/main.go" in event.data.customData.paths`)+
		triggeredWorkflow("preview", "dev.cdevents.change.created.*", "true"), func(w http.ResponseWriter, _ *http.Request) {
		if !recovered.Load() {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		fmt.Fprint(w, `[{"filename":"cart/main.go"}]`)
	})
	problems := func() string {
		var list events.Connections
		m.mustRequest(t, events.VerbConnectionList, nil, &list)
		return fmt.Sprint(list.Connections[0].Problems)
	}
	const request = `{"action":%q,"number":5,"repository":{"full_name":"acme/shop"},"pull_request":{"merged":%t,"base":{"ref":"main"}}}`
	deliver("pull_request", "1", fmt.Sprintf(request, "closed", true))
	deliver("pull_request", "2", fmt.Sprintf(request, "opened", false))
	eventually(t, "the event whose paths no trigger reads starts a run", func() bool { return startedWorkflows(t, m) == "preview" })
	eventually(t, "the delay is reported", func() bool { return strings.Contains(problems(), "1 delayed webhook") })
	recovered.Store(true)
	eventually(t, "the merge starts a run without a redelivery", func() bool { return startedWorkflows(t, m) == "cart preview" })
	eventually(t, "the problem is cleared", func() bool { return problems() == "[]" })
}

func TestWebhook_OwnCommitStartsOnlyTriggersThatOptIn(t *testing.T) {
	const pushed = "dev.cdeventsx.penstock-branch.pushed.*"
	m, deliver := connectGitHub(t, triggeredWorkflow("release", pushed, "true")+
		triggeredWorkflow("smoke", pushed, "has(event.data.customData.penstockCommit)"), http.NotFound)
	deliver("push", "1", fmt.Sprintf(`{"ref":"refs/heads/main","before":"a","after":"b","repository":{"full_name":"acme/shop"},
		"commits":[{"message":"Deploy\n\nPenstock-Task: t 1.1 %s"}]}`, m.defs.Installation()))
	var page events.EventPage
	eventually(t, "the event is recorded", func() bool {
		m.mustRequest(t, events.VerbEvents, events.ReadEvents{After: 1, Types: []string{"event.*"}}, &page)
		return len(page.Events) == 1
	})
	h, err := events.DecodeHappening(&page.Events[0])
	if err != nil || len(h.Runs) != 1 || !strings.Contains(h.Reasons[0], "Penstock made this commit") || !strings.HasPrefix(h.Reasons[1], "smoke") {
		t.Errorf("%+v, %v", h, err)
	}
}
