package integration_test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

// stagedDefinitions builds the file "app" from a repository and deploys it to
// staging, then to production. Each environment appends the deployed content to a
// file.
const stagedDefinitions = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {repository: {type: string}, commit: {type: string}}
  initial: build
  states:
    build: {task: build, with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}', command: [cp, app, out], artifact: out}, next: staging, onFail: stopped}
    staging: {deploy: {environment: staging, strategy: recreate, artifact: '${{ build.digest }}'}, next: production, onFail: stopped}
    production: {deploy: {environment: production, strategy: recreate, artifact: '${{ build.digest }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
spec: {target: {command: {apply: [sh, -c, 'cat "$PENSTOCK_FILE" >> LOGS/staging']}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {promotesFrom: staging, target: {command: {apply: [sh, -c, 'cat "$PENSTOCK_FILE" >> LOGS/production']}}}
`

func TestRollbackPage_CommandsWork(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"jq", "git"} {
		if _, err := exec.LookPath(program); err != nil {
			skipMissingDependency(t, program, program+" is not on PATH")
		}
	}
	const page, reference = "rollback.md", "rollback-reference.md"
	logs := t.TempDir()
	d := newShellEnv(t, strings.ReplaceAll(stagedDefinitions, "LOGS", logs))
	d.startScript("penstock worker --work-dir work")
	d.runScript("git init -q shop")
	const run = "penstock run release --wait -i repository=$PWD/shop -i commit=$(git -C shop rev-parse HEAD)"
	release := func(version string) {
		d.runScript(fmt.Sprintf("echo %s > shop/app; git -C shop add app; git -C shop -c user.name=ana -c user.email=ana@acme.example commit -qm 'release %[1]s'; %s", version, run))
	}
	prints := func(script string, wants ...string) {
		t.Helper()
		out := d.runScript(script)
		for _, want := range wants {
			if !strings.Contains(out, want) {
				t.Errorf("%s\ndoes not print %q:\n%s", script, want, out)
			}
		}
	}
	deployed := func(environment, want string) {
		t.Helper()
		if got := strings.Join(strings.Fields(d.runScript("cat "+logs+"/"+environment)), " "); got != want {
			t.Fatalf("%s got %q, want %q", environment, got, want)
		}
	}

	release("v1")
	prints("penstock rollback production || echo exit $?", "exit 3")
	release("v2")
	bad := strings.TrimSpace(d.runScript("penstock history production -o json | jq -r '.deployments[0].artifact[:19]'"))
	prints("penstock rollback production --dry-run", "Commits removed:  1", "release v2")
	deployed("production", "v1 v2")
	prints(docsSnippet(t, page, "sh rollback", 0), "Run succeeded")
	deployed("production", "v1 v2 v1")
	deployed("staging", "v1 v2")
	prints(docsSnippet(t, reference, "sh compare", 0), "1 commit behind staging")
	prints("penstock environments", "1 commit behind staging")

	mark := strings.Split(strings.ReplaceAll(docsSnippet(t, reference, "sh mark", 0), "sha256:fcde2b2edba5", bad), "\n")
	prints(mark[0]+"\n"+mark[1], "corrupts orders")
	prints("penstock history production", "rolled back, marked bad", "rollback")
	prints(run+" || echo exit $?", "marked_bad", "exit 7")
	prints(mark[2]+"\n"+mark[1], "no artifacts are marked")

	prints(docsSnippet(t, reference, "sh restart", 0), "Run succeeded")
	deployed("production", "v1 v2 v1 v1")

	release("v3")
	hold := strings.Split(docsSnippet(t, page, "sh hold", 0), "\n")
	prints("penstock watch $("+hold[0]+" -o json | jq -r .run); penstock environments", "Run succeeded", "admin put it on hold")
	deployed("production", "v1 v2 v1 v1 v3 v1")
	d.runScript(hold[1])
}
