package integration_test

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/scan"
	"github.com/penstock-cd/penstock/workers/test"
	"github.com/penstock-cd/penstock/workers/workertest"
)

const approverSignerKey = `-----BEGIN PUBLIC KEY-----
MCowBQYDK2VwAyEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=
-----END PUBLIC KEY-----
`

// approverDefinitions tolerates one failed test. li may do everything, but production
// needs a release manager.
var approverDefinitions = `apiVersion: penstock/v1
kind: Roles
metadata: {name: acme}
spec:
  users:
    ana: {identities: ['git:ana@acme.example']}
  roles:
    platform: {users: [li]}
    release-manager: {users: [marta]}
    developer: {users: [ana]}
    payroll: {users: [kofi]}
  permissions:
    - {roles: [platform], allow: ['*']}
    - {roles: [release-manager], allow: [run.approve]}
    - {roles: [developer], allow: [run.start]}
    - {roles: [payroll], allow: [run.read], workflows: ['payroll-*']}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
spec: {target: {own: {}}, customTarget: true}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  target: {kubernetes: {namespace: shop, path: manifests}} # only the scripted worker sees it
  signers: [{name: ci, key: ` + fmt.Sprintf("%q", approverSignerKey) + `}]
  require: [{name: release manager, expression: 'approvals.exists(a, "release-manager" in a.roles)'}, {name: signed, expression: 'attestations.exists(a, a.verified)'}]
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop}
spec:
  inputs: {checkout: {type: string}, commit: {type: string}, title: {type: string}}
  title: '${{ inputs.title }}'
  initial: build
  states:
    build: {task: build, with: {repository: 'https://git.acme.example/acme/shop.git', commit: '${{ inputs.commit }}'}, next: verify, onFail: stopped}
    verify:
      parallel:
        test: {task: test, with: {repository: '${{ inputs.checkout }}', commit: '${{ inputs.commit }}', command: [cp, results.xml, junit.xml], report: junit.xml, saveReport: true}}
        scan: {task: scan, with: {repository: '${{ inputs.checkout }}', commit: '${{ inputs.commit }}', database: advisories}}
      gate: [{name: tests, require: test.failed <= 1}]
      next: staging
      onFail: stopped
    staging: {deploy: {environment: staging, strategy: recreate, artifact: '${{ build.digest }}'}, next: plan, onFail: stopped}
    plan: {task: plan, environment: production, with: {artifact: '${{ build.digest }}', strategy: rolling}, next: approve, onFail: stopped}
    approve: {approval: {environments: [production], binds: [plan.digest], expires: 24h}, next: production, onFail: stopped}
    production: {deploy: {environment: production, strategy: rolling, artifact: '${{ build.digest }}', with: {plan: '${{ plan.digest }}'}}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

// approverShop starts runs of approverDefinitions. Its tests and scans are real tasks on
// a local repository. Its builds name a repository at a Git provider, and are scripted.
type approverShop struct {
	*shellEnv
	repo *workertest.Repo
	runs int
}

func (s *approverShop) build(_ context.Context, job *workers.Job) events.Result {
	commit := job.With["commit"].(string)
	var history events.CommitHistory
	var ancestry events.CommitAncestry
	for line := range strings.Lines(s.repo.Git("log", "--format=%H %s", commit)) {
		hash, subject, _ := strings.Cut(strings.TrimSpace(line), " ")
		if ancestry.Depth++; hash != commit {
			ancestry.Ancestors += hash[:events.AncestorDigits]
		}
		history.Commits = append(history.Commits, events.HistoryCommit{Commit: hash, Subject: subject, Author: "ana@acme.example", Parents: []int{len(history.Commits) + 1}})
	}
	return events.Result{Outcome: events.Succeeded,
		Outputs: map[string]any{"digest": fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(commit))), "name": "shop", "size": 1, "commit": commit, "sbom": "", "sbomComponents": 0, "durationMs": 1},
		Facts: map[string]any{"commit": commit, events.FactHistory: history, events.FactAncestry: ancestry,
			events.FactSignatures: []events.Signature{{Type: events.SignatureBuild, Key: events.KeyFingerprint(approverSignerKey), Commit: commit}}}}
}

func scriptedPlan(context.Context, *workers.Job) events.Result {
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"digest": "sha256:" + strings.Repeat("ab", 32), "created": 0, "updated": 1, "deleted": 0, "omitted": 0,
		"changes": []any{map[string]any{"action": "update", "object": "Deployment shop/web", "diff": " spec:\n-  replicas: 2\n+  replicas: 3\n"}}}}
}

// vulnerableModule is a Go module with a high-severity advisory for all versions before 1.4.2.
type vulnerableModule struct{ path, advisory, summary string }

// release commits a change with failed tests and vulnerable dependencies, and starts its run.
func (s *approverShop) release(title string, failures []string, modules ...vulnerableModule) (run, commit string) {
	junit := strings.Repeat(`<testcase name="ok"/>`, 40)
	for _, name := range failures {
		junit += `<testcase classname="cart" name="` + name + `"><failure>off by one cent</failure></testcase>`
	}
	files := map[string]string{"version": fmt.Sprint(s.runs), "results.xml": "<testsuite>" + junit + "</testsuite>", "go.mod": "module acme.example/shop\n\ngo 1.26.0\n\n"}
	for _, m := range modules {
		files["go.mod"] += "require " + m.path + " v1.4.0\n"
		files["advisories/"+m.advisory+".json"] = fmt.Sprintf(`{"id": %q, "summary": %q, "database_specific": {"severity": "HIGH"}, "affected": [{"package": {"ecosystem": "Go", "name": %q},
			"ranges": [{"type": "SEMVER", "events": [{"introduced": "0"}, {"fixed": "1.4.2"}]}]}]}`, m.advisory, m.summary, m.path)
	}
	commit = s.repo.Commit(title, files)
	s.runScript(fmt.Sprintf("penstock run shop --input checkout=%s --input commit=%s --input title='%s'", s.repo.Dir, commit, title))
	s.runs++
	return s.waitForEvent("run.started", s.runs).Run, commit
}

// fetchInBrowser requests a URL with the user's session.
func fetchInBrowser(j *consoleJob, url string) (status int, body []byte) {
	j.t.Helper()
	j.waitFor(fmt.Sprintf(`(window.fetched = null, fetch(%q).then(async r => { window.fetched = {Status: r.status, Body: btoa(String.fromCharCode(...new Uint8Array(await r.arrayBuffer())))} }), true)`, url))
	j.waitFor("!!window.fetched")
	got := evaluate[struct {
		Status int
		Body   string
	}](j, "window.fetched")
	body, err := base64.StdEncoding.DecodeString(got.Body)
	requireNoError(j.t, err)
	return got.Status, body
}

func TestConsoleJobs_Approver(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	browser := newBrowser(t)
	s := &approverShop{shellEnv: newShellEnv(t, approverDefinitions), repo: workertest.NewRepo(t)}
	s.startWorker(map[string]workers.Handler{"build": workers.HandlerFunc(s.build), "plan": workers.HandlerFunc(scriptedPlan), "deploy": workers.HandlerFunc(fakeDeploy),
		"test": test.New(test.Options{}), "scan": scan.New(scan.Options{})})
	url := s.credential(filepath.Join("data", engine.AdminFile)).HTTP
	marta, li, ana, kofi := s.newBrowserUser(browser, url, "marta"), s.newBrowserUser(browser, url, "li"), s.newBrowserUser(browser, url, "ana"), s.newBrowserUser(browser, url, "kofi")

	known := vulnerableModule{"acme.example/headers", "CVE-2026-0500", "Slow parsing of long headers"}
	fixed := vulnerableModule{"acme.example/router", "CVE-2026-1000", "Open redirect"}
	bypass := vulnerableModule{"acme.example/session", "CVE-2026-2000", "Authentication bypass in the session library"}
	first, live := s.release("Open the shop", nil, known, fixed)
	s.waitForEvent("approval.requested", 1)
	s.runScript("penstock approve --credential marta.json " + first)
	s.waitForEvent("run.finished", 1)

	broken, _ := s.release("Add coupons", []string{"TestCoupon", "TestTotal"}, known)
	s.waitForEvent("run.finished", 2)
	if why := s.runScript("penstock why " + broken); !strings.Contains(why, "verify.test: 2 of 42 tests failed") || !strings.Contains(why, "TestCoupon") {
		t.Errorf("penstock why does not name the failed tests:\n%s", why)
	}
	var reportURL string
	ana.doJob(t, "see failed tests and download the report", func(t *testing.T, j *consoleJob) {
		j.clickText("h3 a", "Add coupons")
		j.waitFor("/TestCoupon.*TestTotal/s.test(document.getElementById('tests').innerText)")
		j.screenshot("approver-failed-tests")
		reportURL = evaluate[string](j, "document.querySelector('#reports a[href*=\"kind=test\"]').href")
		j.clicks++ // the download, which is fetched so that its content can be checked
		_, body := fetchInBrowser(j, reportURL)
		archive, err := zip.NewReader(bytes.NewReader(body), int64(len(body)))
		requireNoError(t, err)
		if report, err := fs.ReadFile(archive, "junit.xml"); err != nil || !bytes.Contains(report, []byte("off by one cent")) {
			t.Errorf("the report is %q: %v", report, err)
		}
		j.clickText("a", "All results")
		j.screenshot("approver-results")
	})
	kofi.signIn("/me")
	kofi.runActions(chromedp.Navigate(reportURL))
	kofi.waitForText("You do not have access")

	approvals, decisions := 1, 1
	startWaitingRun := func() (run, commit string) {
		s.repo.Commit("Rename \u202egnp.exe", map[string]string{"name": fmt.Sprint(approvals)})
		run, commit = s.release("Round totals to the cent", []string{"TestRounding"}, known, bypass)
		approvals++
		s.waitForEvent("approval.requested", approvals)
		return run, commit
	}
	run, commit := startWaitingRun()
	li.doJob(t, "not be asked if the approval would not count", func(t *testing.T, j *consoleJob) {
		j.waitFor("document.querySelector('h1').innerText === 'No pending approvals' && !document.querySelector('.nav .count')")
		j.clickText("h3 a", "Round totals")
		j.waitForText("Your approval would not count")
		j.waitFor("!document.querySelector('button[value=approve]')")
		j.screenshot("approver-not-needed")
	})
	for user, want := range map[string]bool{"li": false, "marta": true} {
		if list := s.runScript("penstock runs --mine -o json --credential " + user + ".json"); strings.Contains(list, run) != want {
			t.Errorf("the pending approvals of %s are %s", user, list)
		}
	}

	marta.doJob(t, "decide from one page", func(t *testing.T, j *consoleJob) {
		if j.layout.touch { // the desktop has decided on the first run
			run, commit = startWaitingRun()
		}
		j.waitForText("1 new high-severity finding")
		j.waitFor("!document.querySelector('button[value=approve]')")
		j.screenshot("approver-home")
		j.clickText(".ask a", "Review")
		page := evaluate[string](j, "document.querySelector('main').innerText")
		for _, want := range []string{"Rename \ufffdgnp.exe", "TestRounding", "replicas: 3", "signed by ci", "live in staging"} {
			if !strings.Contains(page, want) {
				t.Errorf("the page lacks %q:\n%s", want, page)
			}
		}
		for _, warning := range []string{"Changes may be lost", "not checked"} {
			if strings.Contains(page, warning) {
				t.Errorf("the page warns %q:\n%s", warning, page)
			}
		}
		j.waitFor("/CVE-2026-2000.*New.*CVE-2026-0500.*Already live/s.test(document.getElementById('findings').innerText)")
		links := evaluate[[]string](j, "[...document.querySelectorAll('#commits a')].map(a => a.href)")
		for _, want := range []string{"/commit/" + commit, "/compare/" + live + "..." + commit} {
			if !slices.Contains(links, "https://git.acme.example/acme/shop"+want) {
				t.Errorf("no link to %s in %q", want, links)
			}
		}
		j.screenshot("approver-review")
		j.click("button[value=approve]")
		decisions++
		if decided := s.waitForEvent("approval.decided", decisions); decided.Run != run || decided.By != "marta" {
			t.Errorf("the decision is %+v", decided)
		}
		s.runScript("penstock cancel --reason 'keep the live version' " + run)
	})
}
