package integration_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

const auditDefinitions = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  initial: approve
  states:
    approve: {approval: {quorum: [{role: release-manager, count: 1}], expires: 1h}, next: production, onFail: stopped}
    production: {task: command, environment: production, with: {run: ['true']}, next: released, onFail: stopped, onInconclusive: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  breakGlass: {roles: [release-manager], reviewWithin: 24h}
  require: [{name: a title, expression: run.title != ""}]
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {release-manager: {users: [marta]}, auditor: {users: [aino]}}
  permissions:
    - {roles: [release-manager], allow: [run.approve]}
    - {roles: [auditor], allow: [run.read]}
`

// wantAuditOutput pairs part of each command in docs/audit.md with a string that its
// output must contain.
var wantAuditOutput = [][2]string{
	{"audit report", "marta (release-manager)"}, {"get", "approved"}, {"audit show", "run.start by admin"}, {"show Environment/production", "name: a title"}, {"show Roles/people", "users: [marta]"},
	{"audit definitions", "! weaker: Environment production: rule a title removed"}, {"reviews", "the shop is down"}, {"--kind backup", "admin.backup by admin"},
	{"audit log", "environment.hold by admin"}, {"penstock access", "run.approve"}, {"auth list", "release-manager"}, {"audit verify", "verified"},
}

func TestAuditGuide_CommandsWork(t *testing.T) {
	t.Parallel()
	d := newShellEnv(t, auditDefinitions)
	d.startScript("penstock worker --kinds command")
	d.runScript("penstock auth user add marta --out marta.json; penstock auth user add aino --out aino.json")
	var run events.RunView
	requireNoError(t, json.Unmarshal([]byte(d.runScript("penstock run release -o json")), &run))
	d.runScript(strings.ReplaceAll(`penstock break-glass RUN production --reason "the shop is down" --credential marta.json
		penstock approve RUN --yes --credential marta.json
		penstock watch RUN
		penstock environments hold production --reason stocktaking
		penstock admin backup .`, "RUN", run.ID))
	weaker := strings.Replace(auditDefinitions, `  require: [{name: a title, expression: run.title != ""}]`+"\n", "", 1)
	var before events.ShownDefinition
	requireNoError(t, json.Unmarshal([]byte(d.runScript("penstock show Environment/production -o json")), &before))
	requireNoError(t, os.WriteFile(filepath.Join(d.dir, "workflows", "checkout.yaml"), []byte(weaker), 0o644))

	page, err := os.ReadFile(filepath.Join("..", "docs", "audit.md"))
	requireNoError(t, err)
	day := time.Now().UTC().Format(time.DateOnly)
	commands := regexp.MustCompile("`(penstock [^`]+)`").FindAllStringSubmatch(string(page), -1)
	if len(commands) < 15 {
		t.Fatalf("the page has %d commands", len(commands))
	}
	for _, m := range commands {
		command := regexp.MustCompile(`2026-\d\d-\d\d`).ReplaceAllString(m[1], day)
		command = strings.NewReplacer("RUN", run.ID, "DIGEST", strings.TrimPrefix(before.Digest, "sha256:")[:12]).Replace(command)
		if strings.Contains(command, "--at") { // use an exact time, because a bare date means the end of the day, when the rule had already changed
			command = strings.Replace(command, "--at "+day, "--at "+before.Since.Format(time.RFC3339Nano), 1)
		}
		if strings.Contains(command, "auth user add") {
			continue // the test has already added this user
		}
		if !strings.Contains(command, "auth list") {
			command += " --credential aino.json"
		}
		want := ""
		for _, see := range wantAuditOutput {
			if strings.Contains(command, see[0]) && want == "" {
				want = see[1]
			}
		}
		if want == "" {
			t.Errorf("nobody has said what %s shows", command)
		}
		eventually(t, command+" has "+want, func() (bool, error) { return strings.Contains(d.runScript(command), want), nil })
	}
}
