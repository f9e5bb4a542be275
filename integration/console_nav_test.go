package integration_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
)

const lookupDefinitions = `apiVersion: penstock/v1
kind: Roles
metadata: {name: acme}
spec:
  roles: {release-manager: {users: [marta, li]}}
  permissions: [{roles: [release-manager], allow: [run.read, run.start, run.approve, environment.hold]}]
---
{apiVersion: penstock/v1, kind: Environment, metadata: {name: shop-staging}, spec: {target: {own: {}}, customTarget: true}}
---
{apiVersion: penstock/v1, kind: Environment, metadata: {name: shop-production}, spec: {target: {own: {}}, customTarget: true}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop, description: Builds the shop and deploys it to staging and production}
spec:
  inputs: {commit: {type: string}, title: {type: string}}
  title: '${{ inputs.title }}'
  initial: build
  states:
    build: {task: build, with: {repository: 'https://git.acme.example/shop.git', commit: '${{ inputs.commit }}'}, next: staging, onFail: stopped}
    staging: {deploy: {environment: shop-staging, strategy: recreate, artifact: '${{ build.digest }}'}, next: approve, onFail: stopped}
    approve: {approval: {environments: [shop-production], quorum: [{role: release-manager, count: 1}], expires: 1h}, next: production, onFail: stopped}
    production: {deploy: {environment: shop-production, strategy: recreate, artifact: '${{ build.digest }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

// lookupSubjects are the commits of the shop, oldest first.
var lookupSubjects = []string{"Add gift cards", "Show the currency", "Retry failed payments", "Round totals to the cent", "Update the footer"}

func lookupCommit(n int) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(lookupSubjects[n])))[:40]
}

// buildLookupCommit is a task handler that reports what a build of the shop would.
func buildLookupCommit(_ context.Context, job *workers.Job) events.Result {
	var ancestry events.CommitAncestry
	var history events.CommitHistory
	commit := job.With["commit"].(string)
	for n := len(lookupSubjects) - 1; n >= 0; n-- {
		if ancestry.Depth > 0 {
			ancestry.Ancestors += lookupCommit(n)[:events.AncestorDigits]
		}
		if ancestry.Depth > 0 || lookupCommit(n) == commit {
			ancestry.Depth++
			history.Commits = append(history.Commits, events.HistoryCommit{Commit: lookupCommit(n), Subject: lookupSubjects[n], Author: "ana@acme.example", Parents: []int{ancestry.Depth}})
		}
	}
	return events.Result{Outcome: events.Succeeded,
		Outputs: map[string]any{"digest": fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(commit))), "size": 1, "durationMs": 1, "name": "shop", "commit": commit, "sbom": "", "sbomComponents": 0},
		Facts:   map[string]any{"commit": commit, "branch": "main", events.FactAncestry: ancestry, events.FactHistory: history}}
}

// download clicks a button and returns the content of the file that it saves.
func (j *consoleJob) download(label, file string) string {
	j.t.Helper()
	dir := j.t.TempDir()
	_, err := chromedp.CallBrowser(j.ctx, browser.SetDownloadBehavior, browser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: dir, BrowserContextID: chromedp.FromContext(j.ctx).BrowserContextID})
	requireNoError(j.t, err)
	j.clickText("button", label)
	for timeout := time.After(time.Minute); ; {
		if content, err := os.ReadFile(filepath.Join(dir, file)); err == nil && len(content) > 0 { // the file gets its name when it is complete
			return string(content)
		}
		select {
		case <-timeout:
			j.t.Fatalf("%s was not downloaded", file)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func TestConsoleJobs_Lookups(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	chromium := newBrowser(t)
	var flags strings.Builder
	for n := range 200 {
		fmt.Fprintf(&flags, "---\n{apiVersion: penstock/v1, kind: Flag, metadata: {name: feature-%03d}, spec: {shares: {shop-production: 50, shop-staging: 100}}}\n", n)
	}
	d := newShellEnv(t, lookupDefinitions+flags.String())
	d.startWorker(map[string]workers.Handler{"build": workers.HandlerFunc(buildLookupCommit), "deploy": workers.HandlerFunc(fakeDeploy)})
	url := d.credential(filepath.Join("data", engine.AdminFile)).HTTP
	marta := d.newBrowserUser(chromium, url, "marta")
	d.runScript("penstock auth user add li --out li.json")
	var runs []string
	for i, release := range []struct {
		commit   int
		approver string
	}{{0, "li"}, {1, "marta"}, {4, ""}} {
		d.runScript(fmt.Sprintf("penstock run shop --input commit=%s --input title=%q", lookupCommit(release.commit), lookupSubjects[release.commit]))
		runs = append(runs, d.waitForEvent("approval.requested", i+1).Run)
		if release.approver != "" {
			d.runScript("penstock approve --credential " + release.approver + ".json " + runs[i])
			d.waitForEvent("run.finished", i+1)
		}
	}

	marta.doJob(t, "find a commit in the middle of a batch", func(t *testing.T, j *consoleJob) {
		j.click("[data-jump]")
		j.fill("#jump input", lookupCommit(3)[:7])
		j.clickText("#hits a", "Where is commit")
		j.waitFor("/Round totals to the cent.*shop-production\\s+Waiting.*approv.*shop-staging\\s+Live/s.test(document.querySelector('main').innerText)")
		j.screenshot("commit")
		j.clickText("#environments a", "Open the run")
		j.waitFor(fmt.Sprintf("location.pathname === %q", "/runs/"+runs[2]))
	})

	var history events.History
	_, err := d.conn.Request(t.Context(), events.VerbEnvHistory, events.ReadHistory{Environment: "shop-production"}, &history)
	requireNoError(t, err)
	day := history.Deployments[1].StartedAt.UTC().Format(time.DateOnly)
	marta.doJob(t, "find who approved on a date and export the report", func(t *testing.T, j *consoleJob) {
		j.clickNav("Audit")
		j.waitForText("Audit log")
		j.screenshot("audit-deployments")
		for name, value := range map[string]string{"from": day, "to": day, "environment": "production", "person": "li"} {
			j.fill("input[name="+name+"]", value)
		}
		j.clickText("button", "Filter")
		if rows := evaluate[[]string](j, "[...document.querySelectorAll('#deployments li')].map(x => x.innerText)"); len(rows) != 1 || !strings.Contains(rows[0], "Approved by li") {
			t.Errorf("rows: %q", rows)
		}
		if lines := strings.Split(strings.TrimSpace(j.download("Export CSV", "changes.csv")), "\n"); len(lines) != 2 || !strings.Contains(lines[1], runs[0]) || !strings.Contains(lines[1], "li (release-manager) "+day) {
			t.Errorf("export: %q", lines)
		}
	})

	marta.doJob(t, "find one flag among 200 and turn it off", func(t *testing.T, j *consoleJob) {
		flag := map[string]string{"desktop": "feature-137", "phone": "feature-173"}[j.layout.name]
		j.clickNav("Flags")
		j.fill("input[name=text]", flag)
		j.clickText("button", "Search")
		j.click("#off-" + flag + "-shop-production summary")
		j.fill("input[name=reason]", "payments fail")
		j.screenshot("flag-off")
		j.clickText("button", "Turn off")
		j.waitForText("Turned off")
		var list events.Flags
		_, err := d.conn.Request(t.Context(), events.VerbFlags, events.ListFlags{Flag: flag, Environment: "shop-production"}, &list)
		requireNoError(t, err)
		if off := list.Flags[0].Environments[0].Off; off == nil || off.By != "marta" || off.Reason != "payments fail" {
			t.Errorf("%s is not turned off: %+v", flag, off)
		}
	})

	marta.doJob(t, "open every page from the navigation", func(t *testing.T, j *consoleJob) {
		for _, label := range []string{"Runs", "Environments", "Flags", "Audit", "Workflows", "Definitions", "DORA metrics", "Server", "Home"} {
			j.clicks = 0 // each page is a job of its own
			j.clickNav(label)
			j.waitFor(fmt.Sprintf("document.querySelector('.nav [aria-current]').textContent.includes(%q)", label))
			j.screenshot("nav-" + strings.ToLower(strings.Fields(label)[0]))
		}
		for _, path := range []string{"/me", "/audit", "/audit/definitions", "/workflows/shop", "/definitions/Roles/acme", "/runs/new?workflow=shop", "/jump?q=shop",
			"/runs/new", "/flags/feature-001", "/definitions/Environment/shop-production", "/runs/" + runs[0], "/runs/" + runs[0] + "/record"} {
			j.runActions(chromedp.Navigate(url + path))
			j.screenshot("page" + strings.NewReplacer("/", "-", "?", "-").Replace(path))
			if text := j.pageText(); strings.Contains(text, d.dir) {
				t.Errorf("%s shows a path on the server:\n%s", path, text)
			}
		}
	})
}
