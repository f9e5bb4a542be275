package main

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// stubRequiresToken responds to verb as the engine does, with an error unless the
// secret input "token" is set.
func (f *fakeEngine) stubRequiresToken(verb string, extractToken func(json.RawMessage) string, result any) {
	f.handle(verb, func(request json.RawMessage) events.Answer {
		if extractToken(request) == "" {
			names, _ := json.Marshal(events.SecretsNeeded{Secrets: []string{"token"}})
			return events.Answer{Status: events.StatusError, Code: events.CodeInvalid, Reason: "it needs secret inputs: token", Result: names}
		}
		return appliedAnswer(f.t, result)
	})
}

func tokenFromInputs(request json.RawMessage) string {
	var start events.StartRun
	_ = json.Unmarshal(request, &start)
	token, _ := start.Inputs["token"].(string)
	return token
}

func tokenFromSecrets(request json.RawMessage) string {
	var retry events.RetryRun
	_ = json.Unmarshal(request, &retry)
	return retry.Secrets["token"]
}

func TestSecretInput_FromPromptOrFile(t *testing.T) {
	f := newFakeWithWaitingRun(t)
	run := events.RunView{ID: "k3f9", Workflow: "migrate", Inputs: map[string]any{"token": "(secret 0a1b)"}}
	f.stubRequiresToken(events.VerbStart, tokenFromInputs, run)
	f.stubRequiresToken(events.VerbRetry, tokenFromSecrets, nil)
	t.Chdir(t.TempDir())
	if err := os.WriteFile("token", []byte("hunter22\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		verb  string
		given func(json.RawMessage) string
		args  []string
	}{{events.VerbStart, tokenFromInputs, []string{"run", "migrate"}}, {events.VerbRetry, tokenFromSecrets, []string{"retry", "k3f9"}}} {
		got := runInteractive(t, "hunter22\n", false, c.args...)
		asks := f.requests[c.verb]
		if got.code != exitOK || !strings.Contains(got.stderr, "token [input hidden] ") || len(asks) != 2 || c.given(asks[1]) != "hunter22" {
			t.Fatalf("%q, asked: exit %d, %d requests\n%s", c.args, got.code, len(asks), got.stderr)
		}
		var first, second struct{ ID string }
		if json.Unmarshal(asks[0], &first) != nil || json.Unmarshal(asks[1], &second) != nil || first.ID == "" || first != second {
			t.Errorf("%q: the request is another one the second time: %s %s", c.args, asks[0], asks[1])
		}
		if got := runInteractive(t, "\n", false, c.args...); got.code != exitFailed || !strings.Contains(got.stderr, "nothing was sent") {
			t.Errorf("%q, no answer: exit %d\n%s", c.args, got.code, got.stderr)
		}
		if got := runCLI(t, c.args...); got.code != exitUsage || !strings.Contains(got.stderr, "--secret token=FILE") {
			t.Errorf("%q, nobody there: exit %d\n%s", c.args, got.code, got.stderr)
		}
		n := len(f.requests[c.verb])
		if got := runCLI(t, append(c.args, "--secret", "token=token")...); got.code != exitOK || len(f.requests[c.verb]) != n+1 || c.given(f.requests[c.verb][n]) != "hunter22" {
			t.Errorf("%q, from a file: exit %d\n%s", c.args, got.code, got.stderr)
		}
	}
	if got := runCLI(t, "run", "migrate", "--input", "token=hunter22"); got.code != exitOK || !strings.Contains(got.stderr, "warning: token is secret") {
		t.Errorf("as an argument: exit %d\n%s", got.code, got.stderr)
	}
}
