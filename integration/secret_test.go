package integration_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
)

// secretInputDefinitions passes a secret to tasks that try to leak it in every
// possible way, before and after an approval, and to a child run.
const secretInputDefinitions = `
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: spill}
spec: {runs: repeatable, inputs: {url: string}, outputs: {got: string, deep: map(any)}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: inner}
spec:
  title: inner
  inputs: {key: {type: string, secret: true}}
  initial: use
  states:
    use: {task: spill, with: {url: 'https://${{ inputs.key }}@inner'}, next: done, onFail: broken}
    done: {final: succeeded}
    broken: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: secretive}
spec:
  title: with ${{ inputs.name }}
  inputs: {token: {type: string, secret: true, pattern: '^canary'}, name: {type: string}}
  initial: first
  states:
    first: {task: spill, with: {url: 'https://${{ inputs.token }}@first'}, retry: {attempts: 2, backoff: 50ms}, next: ask, onFail: broken}
    ask: {approval: {quorum: [{role: releaser, count: 1}], expires: 1h}, next: child, onFail: broken}
    child: {workflow: {name: inner, inputs: {key: '${{ inputs.token }}'}}, next: last, onFail: broken}
    last: {task: spill, with: {url: 'https://${{ inputs.token }}@last'}, next: done, onFail: broken}
    done: {final: succeeded}
    broken: {final: failed}
`

// leakDetector holds a unique secret and searches for leaks of it.
type leakDetector struct {
	t            *testing.T
	value        string
	encodings    [][]byte
	receivedURLs map[string]int // how often tasks received each URL
}

func newLeakDetector(t *testing.T) *leakDetector {
	c := &leakDetector{t: t, value: "canary" + randomName() + randomName(), receivedURLs: map[string]int{}}
	c.encodings = [][]byte{[]byte(c.value), []byte(c.value[:14]), []byte(base64.StdEncoding.EncodeToString([]byte(c.value))[:12])}
	return c
}

// assertNotIn fails the test if text contains the secret.
func (c *leakDetector) assertNotIn(where string, text []byte) {
	c.t.Helper()
	for _, form := range c.encodings {
		if at := bytes.Index(text, form); at >= 0 {
			c.t.Errorf("%s holds the secret: …%q…", where, text[max(0, at-60):min(len(text), at+60)])
			return
		}
	}
}

// assertNotInDir searches every file under dir for the secret. As a sanity check,
// some file must contain marker.
func (c *leakDetector) assertNotInDir(dir, marker string) {
	c.t.Helper()
	found := false
	requireNoError(c.t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil // the file was just removed
		}
		if p, err := os.ReadFile(path); err == nil {
			found = found || bytes.Contains(p, []byte(marker))
			c.assertNotIn(path, p)
		}
		return nil
	}))
	if !found {
		c.t.Errorf("%s does not hold %s, which it must", dir, marker)
	}
}

// assertNotInProcessArgs searches the arguments of all processes for the secret.
func (c *leakDetector) assertNotInProcessArgs() {
	paths, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range paths {
		p, _ := os.ReadFile(path) // the process may have exited
		c.assertNotIn(path, p)
	}
}

// leakSecret is a task handler that writes the secret to every output that it has.
func (c *leakDetector) leakSecret(_ context.Context, job *workers.Job) events.Result {
	url, _ := job.With["url"].(string)
	c.receivedURLs[url]++
	c.assertNotInProcessArgs()
	fmt.Fprintf(job.Stdout, "calling %s\n", url)
	fmt.Fprintf(job.Stdout, "half of it %s", url[:20])
	fmt.Fprintf(job.Stdout, "%s\nbasic %s\n", url[20:], base64.StdEncoding.EncodeToString([]byte("user:"+c.value)))
	fmt.Fprintf(job.Stderr, "%s\n%s\n", c.value[:9], c.value[9:])
	job.Progress("calling " + url)
	if job.Attempt == 1 && strings.HasSuffix(url, "first") {
		return workers.Fail("refused", "401 for "+url, true)
	}
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"got": url, "deep": map[string]any{c.value: []any{"x" + url}}},
		Facts: map[string]any{"authorsReason": c.value}}
}

func TestSecretInput_DoesNotLeak(t *testing.T) {
	for name, start := range map[string]func(testing.TB, serverConfig, string) *server{"embedded": newServer, "apart": newServerWithExternalNATS} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "apart" && os.Getenv("PENSTOCK_LONG") == "" {
				t.Skip("waits until the killed engine is given up: PENSTOCK_LONG=1 runs it")
			}
			c := newLeakDetector(t)
			definitions := strings.Replace(rolesYAML+secretInputDefinitions, "allow: [run.read, run.start, run.approve, run.cancel, event.publish]", "allow: ['*']", 1)
			if name == "apart" { // an external server allows only the task kinds in its configuration
				definitions = strings.NewReplacer("name: spill", "name: make", "task: spill", "task: make").Replace(definitions)
			}
			s := start(t, serverConfig{}, definitions)
			s.start()
			p := newClient(s)
			cred, err := bus.ReadCredential(s.workerCredentialFile())
			requireNoError(t, err)
			kind := map[string]string{"embedded": "spill", "apart": "make"}[name]
			w, err := workers.New(workers.Options{Conn: workers.OnBus(s.connect(cred)), Kinds: map[string]workers.Handler{kind: workers.HandlerFunc(c.leakSecret)}, Dir: t.TempDir(), Concurrency: 1})
			requireNoError(t, err)
			ctx, stop := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() { ended <- w.Run(ctx) }()

			_, err = p.request(p.li, events.VerbStart, events.StartRun{ID: "none", Workflow: "secretive", Inputs: map[string]any{"name": "x"}}, nil)
			assertContains(t, fmt.Sprint(err), "requires secret inputs: token")
			_, err = p.request(p.li, events.VerbStart, events.StartRun{ID: "bad", Workflow: "secretive", Inputs: map[string]any{"name": "x", "token": "not " + c.value}}, nil)
			assertContains(t, fmt.Sprint(err), "does not match the pattern")
			c.assertNotIn("the refusal", []byte(err.Error()))

			var run events.RunView
			begin := events.StartRun{ID: "1", Workflow: "secretive", Inputs: map[string]any{"name": "x", "token": c.value}}
			p.mustRequest(p.li, events.VerbStart, begin, &run)
			open := p.waitForApprovalRequest(run.ID)
			s.proc.kill() // the secret must survive an engine restart
			c.assertNotIn("the server's log", []byte(s.proc.log.String()))
			s.start()
			p.mustRequest(p.marta, events.VerbDecide, events.Decide{ID: "yes", Run: run.ID, Decision: events.Approve, Content: open}, nil)
			if v := p.waitDone(run.ID); v.Outcome != events.Succeeded {
				t.Fatalf("the run ended %s: %+v", v.Outcome, v.Path)
			}
			for _, at := range []string{"first", "inner", "last"} {
				if c.receivedURLs["https://"+c.value+"@"+at] == 0 {
					t.Errorf("no task got the address of %s: %v", at, len(c.receivedURLs))
				}
			}

			// A retry needs the secret again if a remaining state uses it.
			_, err = p.request(p.li, events.VerbRetry, events.RetryRun{ID: "again", Run: run.ID, From: "last"}, nil)
			assertContains(t, fmt.Sprint(err), "deleted when a run ends", "token")
			p.mustRequest(p.li, events.VerbRetry, events.RetryRun{ID: "again", Run: run.ID, From: "last", Secrets: map[string]string{"token": c.value}}, nil)
			p.waitDone(run.ID)

			p.assertSecretNotInAPI(c, run)
			stop()
			requireNoError(t, <-ended)
			c.assertNotInProcessArgs()
			stored := s.config.Dir
			if s.externalNATS != nil {
				stored = s.externalNATS.config.Store
			}
			requireNoError(t, s.proc.stop(t))
			c.assertNotIn("the server's log", []byte(s.proc.log.String()))
			c.assertNotInDir(stored, run.ID)
			c.assertNotInDir(s.config.Dir, "penstock")
			var backup bytes.Buffer
			_, err = engine.Backup(t.Context(), engine.Options{Dir: s.config.Dir, Listen: "none", External: s.config.External}, &backup)
			requireNoError(t, err)
			c.assertNotIn("the backup", backup.Bytes())
			if bytes.Contains(backup.Bytes(), []byte(events.BucketSecrets)) {
				t.Error("the backup has the bucket of secrets")
			}
		})
	}
}

// assertSecretNotInAPI reads a run through every API and searches the responses for
// the secret.
func (c *client) assertSecretNotInAPI(secret *leakDetector, run events.RunView) {
	c.t.Helper()
	runs := []string{run.ID}
	var view events.RunView
	c.mustRequest(c.admin, events.VerbGet, events.GetRun{Run: run.ID}, &view)
	if token, _ := view.Inputs["token"].(string); !strings.HasPrefix(token, "(secret ") {
		c.t.Errorf("the input is shown as %q", token)
	}
	for _, run := range append(runs, view.Children...) {
		for verb, request := range map[string]any{
			events.VerbGet: events.GetRun{Run: run}, events.VerbWhy: events.GetRun{Run: run}, events.VerbRecords: events.GetRun{Run: run},
			events.VerbVerify: events.GetRun{Run: run}, events.VerbOutput: events.ReadOutput{Run: run}, events.VerbEvents: events.ReadEvents{Run: run, Whole: true, Limit: 500},
			events.VerbEval: events.EvalRun{Run: run, Expression: "inputs"}, events.VerbAuditLog: events.ReadAudit{}, events.VerbList: events.ListRuns{},
			events.VerbTexts: events.ReadDefinitions{},
		} {
			answer, err := c.request(c.admin, verb, request, nil)
			requireNoError(c.t, err)
			secret.assertNotIn(verb, answer.Result)
			if verb == events.VerbOutput && (!bytes.Contains(answer.Result, []byte("calling https://***@")) || !bytes.Contains(answer.Result, []byte("half of it"))) {
				c.t.Errorf("the output is %s", answer.Result)
			}
			var v events.Verification
			if verb == events.VerbVerify && (json.Unmarshal(answer.Result, &v) != nil || !v.OK) {
				c.t.Errorf("the record is not verified: %v", v.Problems)
			}
		}
	}
	if len(view.Children) != 1 || slices.Contains(view.Children, "") {
		c.t.Errorf("the run has the children %v", view.Children)
	}
}
