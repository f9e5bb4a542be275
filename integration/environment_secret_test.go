package integration_test

import (
	"archive/zip"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy/local"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// envSecretDefinitions passes an environment's secret to a command, a build, tests,
// and an application, all of which print it.
const envSecretDefinitions = `
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
spec: {target: {local: {bake: 10ms, healthTimeout: 60s}}, secrets: {db: 'env:CHECKOUT_DSN'}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop}
spec:
  inputs: {repository: {type: string}, commit: {type: string}}
  initial: migrate
  states:
    migrate:
      task: command
      environment: staging
      secrets: [db]
      with: {run: [sh, -c, 'cat "$PENSTOCK_SECRETS/db"; echo; echo "{\"url\": \"$DATABASE_URL\"}"'], env: {DATABASE_URL: 'secret:db'}}
      next: build
      onFail: stopped
    build:
      task: build
      environment: staging
      secrets: [db]
      with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}', command: [sh, build.sh], artifact: app}
      next: test
      onFail: stopped
    test:
      task: test
      environment: staging
      secrets: [db]
      with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}', command: [sh, test.sh], report: report.xml}
      next: staging
      onFail: stopped
    staging:
      deploy: {environment: staging, strategy: recreate, artifact: '${{ build.digest }}', with: {env: {PENSTOCK_SECRET_DB: '', PENSTOCK_TEST_ROLE: application}}}
      secrets: [db]
      next: done
      onFail: stopped
    done: {final: succeeded, message: 'at ${{ staging.url }}'}
    stopped: {final: failed}
`

// applicationProcess is a service that must receive its secret only through a file.
func applicationProcess([]byte) error {
	value, err := os.ReadFile(filepath.Join(os.Getenv("PENSTOCK_SECRETS"), "db"))
	if err != nil || strings.Contains(strings.Join(os.Environ(), " "), string(value)) {
		return fmt.Errorf("the secret is in no file, or in a variable: %w", err)
	}
	fmt.Println("connecting to", string(value))
	return http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Write(value)
	}))
}

func TestEnvironmentSecret_DoesNotLeak(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	requireNoError(t, err)
	repo := workertest.NewRepo(t)
	commit := repo.Commit("shop", map[string]string{
		"build.sh": `echo "building with $PENSTOCK_SECRET_DB"; printf '#!/bin/sh\nexec ` + self + `\n' > app; chmod +x app`,
		"test.sh":  `echo "<testsuite><testcase name='login to $PENSTOCK_SECRET_DB'><failure>$PENSTOCK_SECRET_DB</failure></testcase></testsuite>" > report.xml`,
	})
	c := newLeakDetector(t)
	d := newShellEnv(t, envSecretDefinitions)
	data := filepath.Join(d.dir, "data")
	t.Cleanup(func() {
		for _, dir := range local.Dirs(filepath.Join(data, "targets")) {
			requireNoError(t, local.Down(context.Background(), dir))
		}
	})
	d.env = append(d.env, "CHECKOUT_DSN="+c.value)
	d.startScript("penstock worker --work-dir work 2> worker.log")

	out := d.runScript("penstock run shop --wait --input repository=" + repo.Dir + " --input commit=" + commit)
	url := regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(out)
	page, err := http.Get(url)
	requireNoError(t, err)
	defer page.Body.Close()
	if body, err := io.ReadAll(page.Body); string(body) != c.value || err != nil {
		t.Errorf("the application has %q, %v", body, err)
	}

	run := strings.Fields(out)[2] // the output starts with "started run ID of shop"
	said := d.runScript("penstock get " + run + " -o json; penstock logs " + run + "; penstock logs --environment staging; penstock environments -o json; " +
		"penstock audit log; penstock watch " + run + "; penstock audit export " + run + " --out evidence.zip")
	for _, want := range []string{"connecting to ***", "building with ***", "login to ***", `"url": "***"`} {
		if !strings.Contains(said, want) {
			t.Errorf("nothing says %q:\n%s", want, said)
		}
	}
	c.assertNotIn("what penstock says", []byte(out+said))
	told, err := d.conn.Request(t.Context(), events.VerbEvents, events.ReadEvents{Run: run, Whole: true, Limit: 500}, nil)
	requireNoError(t, err)
	c.assertNotIn("the events", told.Result)
	evidence, err := zip.OpenReader(filepath.Join(d.dir, "evidence.zip"))
	requireNoError(t, err)
	defer evidence.Close()
	for _, f := range evidence.File {
		r, err := f.Open()
		requireNoError(t, err)
		text, err := io.ReadAll(r)
		requireNoError(t, err)
		c.assertNotIn("the evidence's "+f.Name, text)
	}
	c.assertNotInDir(d.dir, run)
	c.assertNotInProcessArgs()
}
