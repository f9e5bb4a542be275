package integration_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestCIJob_WaitsForRun(t *testing.T) {
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("takes long: PENSTOCK_LONG=1 runs it")
	}
	t.Parallel()
	for _, program := range []string{"jq", "curl"} {
		if _, err := exec.LookPath(program); err != nil {
			skipMissingDependency(t, program, program+" is not on PATH")
		}
	}
	const page = "ci.md"
	d := newShellEnv(t, `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {commit: {type: string}}
  initial: check
  states:
    check: {wait: {for: 1s}, transitions: [{when: 'inputs.commit == "bad"', to: failed}, {to: done}]}
    done: {final: succeeded}
    failed: {final: failed, message: the commit is bad}
---
`+docsSnippet(t, page, "yaml roles", 0))
	requireNoError(t, os.WriteFile(filepath.Join(d.dir, "penstock-run.sh"), []byte(docsSnippet(t, page, "sh waits", 0)), 0o755))
	secrets := strings.Fields(d.runScript(docsSnippet(t, page, "sh secrets", 0)))
	_, jenkins, _ := strings.Cut(docsSnippet(t, page, "groovy jenkins waits", 0), "sh '''\n")
	jenkins, _, _ = strings.Cut(jenkins, "'''")
	for _, job := range [][2]string{{"GITHUB_RUN_ID=7 GITHUB_RUN_ATTEMPT=1 GITHUB_SHA", extractJobScript(t, docsSnippet(t, page, "yaml github waits", 0))},
		{"CI_JOB_ID=8 CI_COMMIT_SHA", extractJobScript(t, docsSnippet(t, page, "yaml gitlab waits", 0))}, {"BUILD_TAG=j-9 GIT_COMMIT", jenkins}} {
		end := make(chan string, 2)
		for _, commit := range []string{"1f2e", "bad"} {
			go func() { // each job needs its own idempotency key
				key := strings.Replace(job[0], "=", "="+commit, 1)
				end <- d.runScript(fmt.Sprintf("export PENSTOCK_HTTP=%s PENSTOCK_TOKEN=%s %s=%s\n(%s) && echo green || echo red", secrets[len(secrets)-2], secrets[len(secrets)-1], key, commit, job[1]))
			}()
		}
		said := <-end + <-end
		for _, want := range []string{"Succeeded", "green", "Failed", "the commit is bad", "red"} {
			if !strings.Contains(said, want) {
				t.Errorf("the jobs with %s do not say %q, but:\n%s", job[0], want, said)
			}
		}
	}
}
