package main

import (
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

const twoEnvironments = `apiVersion: penstock/v1
kind: Environment
metadata: {name: staging, labels: {region: eu}}
spec:
  target: {local: {port: 8081, health: /healthz}}
  config: {replicas: 1, database: {pool: 5, host: db.acme.example}}
  secrets: {db: 'env:STAGING_DSN'}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: live, labels: {region: eu, tier: prod}, formerly: [production]}
spec:
  target: {local: {port: 8080, health: /healthz}}
  config: {replicas: 2, database: {pool: 20, host: db.acme.example}}
  secrets: {db: 'env:CHECKOUT_DSN'}
  promotesFrom: staging
  require: [{name: four eyes, expression: 'approvals.size() > 1', message: two must approve}]
  windows: {timezone: Europe/Helsinki, allow: [{days: [mon, tue], from: '09:00', to: '16:00'}], freeze: [{from: '2026-12-18', to: '2027-01-04', reason: year end}]}
  breakGlass: {roles: [lead], reviewWithin: 24h}
`

func TestDiff_Environments(t *testing.T) {
	f := newFakeEngine(t)
	var docs []events.DefinitionText
	for i, text := range strings.Split(twoEnvironments, "---\n") {
		docs = append(docs, events.DefinitionText{Definition: events.Definition{Kind: "Environment", Name: []string{"staging", "live"}[i], File: "environments.yaml"}, Line: 1, Text: text})
	}
	f.stubResults(events.VerbTexts, events.DefinitionPage{Documents: docs})
	view := func(name, artifact string, at time.Duration) events.EnvironmentView {
		return events.EnvironmentView{Name: name, Artifact: "sha256:" + strings.Repeat(artifact, 32), Commit: strings.Repeat(artifact, 20), Run: "r-" + artifact, At: ptr(ago(at))}
	}
	f.stubResults(events.VerbEnvironments, events.Environments{Environments: []events.EnvironmentView{view("live", "1f", 26*time.Hour), view("staging", "2a", time.Hour)}})
	for name, args := range map[string][]string{
		"diff-environments":      {"diff", "--environment", "staging", "production"},
		"diff-environments-json": {"diff", "--environment", "staging", "live", "-o", "json"},
	} {
		t.Run(name, func(t *testing.T) { checkGolden(t, name, args, runCLI(t, args...)) })
	}
	if got := runCLI(t, "diff", "--environment", "live", "production"); got.code != exitOK || got.out != "" {
		t.Errorf("one environment by two names: %+v", got)
	}
	if got := runCLI(t, "diff", "--environment", "live", "qa"); got.code != exitUsage || !strings.Contains(got.stderr, "environment qa not found") {
		t.Errorf("an environment that is not there: %+v", got)
	}
	if got := runCLI(t, "diff", "--environment", "live"); got.code != exitUsage {
		t.Errorf("one environment: %+v", got)
	}
}
