package integration_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/running"
)

const (
	rulesFile     = "../deployments/prometheus-rules.yml"
	dashboardFile = "../deployments/grafana.json"
)

// runPromtool runs Prometheus's checking tool and fails the test if it reports an
// error.
func runPromtool(t *testing.T, in io.Reader, args ...string) {
	t.Helper()
	program, err := exec.LookPath("promtool")
	if err != nil {
		skipMissingDependency(t, "prometheus", err.Error())
	}
	cmd := exec.Command(program, args...)
	cmd.Stdin = in
	if out, err := cmd.CombinedOutput(); err != nil || strings.Contains(string(out), "error") {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// alertNames returns the names of the shipped alerts.
func alertNames(t *testing.T) (names []string) {
	text, err := os.ReadFile(rulesFile)
	requireNoError(t, err)
	for _, m := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(string(text), -1) {
		names = append(names, m[1])
	}
	return names
}

// healthySeries holds the metrics of a healthy two-engine installation, in
// promtool's series notation.
var healthySeries = map[string]string{
	`penstock_ready{instance="a"}`:                                        "1+0x100",
	`penstock_ready{instance="b"}`:                                        "1+0x100",
	`penstock_degraded{instance="a", what="partitions"}`:                  "0+0x100",
	`penstock_degraded{instance="a", what="timers"}`:                      "0+0x100",
	`penstock_partitions_stopped{instance="a"}`:                           "0+0x100",
	`penstock_partitions_stopped{instance="b"}`:                           "0+0x100",
	`penstock_store_full{instance="a"}`:                                   "0+0x100",
	`penstock_store_bytes{instance="a"}`:                                  "100+0x100",
	`penstock_store_max_bytes{instance="a"}`:                              "1000+0x100",
	`penstock_stream_bytes{instance="a", stream="S"}`:                     "100+0x100",
	`penstock_stream_max_bytes{instance="a", stream="S"}`:                 "1000+0x100",
	`penstock_disk_free_bytes{instance="a"}`:                              "5000000000+0x100",
	`penstock_environments_stuck{instance="a"}`:                           "0+0x100",
	`penstock_runs_ended_total{instance="a", outcome="failed"}`:           "0+0x100",
	`penstock_runs_ended_total{instance="a", outcome="succeeded"}`:        "0+1x100",
	`penstock_notifications_failed_total{instance="a"}`:                   "0+0x100",
	`penstock_tasks_queued_oldest_seconds{kind="test", workers="busy"}`:   "100+0x100",
	`penstock_kind_workers{instance="a", kind="scan"}`:                    "0+0x100", // having no workers is healthy, because no task of this kind is queued
	`penstock_runs_held{instance="a"}`:                                    "0+0x100",
	`penstock_approvals_oldest_seconds{instance="a"}`:                     "230400+0x100", // an approval that has been open over a weekend must not fire an alert
	`penstock_runs_waiting_oldest_seconds{instance="a"}`:                  "9000000+0x100",
	`penstock_credentials_ending{instance="a", kind="user"}`:              "0+0x100",
	`penstock_reviews_late{instance="a"}`:                                 "0+0x100",
	`penstock_definition_source_reachable{instance="a", source="folder"}`: "1+0x100",
	`penstock_definition_source_problems{instance="a", source="folder"}`:  "0+0x100",
}

// Each alert fires for its own cause, and no other alert does.
func TestAlerts_FireOnlyForTheirCause(t *testing.T) {
	t.Parallel()
	runPromtool(t, nil, "check", "rules", rulesFile)
	type series = map[string]string
	type alertCase struct {
		name      string
		overrides series // changes to healthySeries; "" removes a series
		wantAlert string
	}
	cases := []alertCase{
		{"a weekend", nil, ""},
		{"a quiet night", series{`penstock_runs_ended_total{instance="a", outcome="succeeded"}`: "7+0x100"}, ""},
		{"an upgrade", series{`penstock_ready{instance="a"}`: "1+0x25 0 _ 1+0x70", `penstock_degraded{instance="a", what="partitions"}`: "0+0x25 1 _ 0+0x70"}, ""},
		{"an engine that has just started, before workers have said hello", series{`penstock_tasks_queued_oldest_seconds{kind="make", workers="none"}`: "_x25 900 910 _x70"}, ""},
		{"a worker that is about to take a task", series{`penstock_tasks_queued_oldest_seconds{kind="make", workers="free"}`: "1+0x100"}, ""},
		{"an engine without NATS", series{`penstock_ready{instance="a"}`: "0+0x100"}, "PenstockNotReady"},
		{"no engine", series{`penstock_ready{instance="a"}`: "", `penstock_ready{instance="b"}`: ""}, "PenstockGone"},
		{"a damaged record", series{`penstock_partitions_stopped{instance="a"}`: "1+0x100", `penstock_degraded{instance="a", what="partitions"}`: "1+0x100"}, "PenstockPartitionStopped"},
		{"partitions that nobody takes", series{`penstock_degraded{instance="a", what="partitions"}`: "1+0x100"}, "PenstockPartitions"},
		{"a clock that has stepped", series{`penstock_degraded{instance="a", what="timers"}`: "1+0x100"}, "PenstockPartitions"},
		{"a full store", series{`penstock_store_full{instance="a"}`: "1+0x100"}, "PenstockStoreFull"},
		{"a store that fills up", series{`penstock_stream_bytes{instance="a", stream="S"}`: "900+0x100"}, "PenstockStoreFillsUp"},
		{"a disk that fills up", series{`penstock_disk_free_bytes{instance="a"}`: "500000000+0x100"}, "PenstockDiskFillsUp"},
		{"a lock that stays", series{`penstock_environments_stuck{instance="a"}`: "1+0x100"}, "PenstockEnvironmentStuck"},
		{"a bad day", series{`penstock_runs_ended_total{instance="a", outcome="failed"}`: "0+2x100"}, "PenstockRunsFail"},
		{"a chat that is away", series{`penstock_notifications_failed_total{instance="a"}`: "0+1x100"}, "PenstockNotificationsFail"},
		{"a forge whose token has ended", series{`penstock_degraded{instance="a", what="connections"}`: "1+0x100"}, "PenstockConnections"},
		{"no worker for a kind", series{`penstock_tasks_queued_oldest_seconds{kind="make", workers="none"}`: "0+60x100"}, "PenstockNoWorker"},
		{"a worker that takes nothing", series{`penstock_tasks_queued_oldest_seconds{kind="make", workers="free"}`: "0+60x100"}, "PenstockNothingMoves"},
		{"too few workers", series{`penstock_tasks_queued_oldest_seconds{kind="make", workers="busy"}`: "0+60x100"}, "PenstockWorkersBusy"},
		{"a condition with an error", series{`penstock_runs_held{instance="a"}`: "2+0x100"}, "PenstockRunsHeld"},
		{"a bad definition", series{`penstock_definition_source_problems{instance="a", source="folder"}`: "3+0x100"}, "PenstockDefinitions"},
		{"a forgotten approval", series{`penstock_approvals_oldest_seconds{instance="a"}`: "300000+60x100"}, "PenstockWaitsLong"},
		{"a credential that ends", series{`penstock_credentials_ending{instance="a", kind="user"}`: "1+0x100"}, "PenstockCredentialEnds"},
		{"broken glass", series{`penstock_reviews_late{instance="a"}`: "1+0x100"}, "PenstockReviewsLate"},
	}
	names, fired := alertNames(t), map[string]bool{}
	var tests []any
	for _, x := range cases {
		fired[x.wantAlert] = true
		var input []any
		for name, values := range healthySeries {
			if v, ok := x.overrides[name]; ok {
				values = v
			}
			if values != "" {
				input = append(input, series{"series": name, "values": values})
			}
		}
		for name, values := range x.overrides {
			if _, ok := healthySeries[name]; !ok {
				input = append(input, series{"series": name, "values": values})
			}
		}
		expected := []any{}
		if x.wantAlert != "" {
			expected = append(expected, map[string]any{"labels": fmt.Sprintf(`{alertname=%q}`, x.wantAlert), "value": 1})
		}
		test := map[string]any{"interval": "1m", "input_series": input}
		var exprs []any
		for _, at := range []string{"26m", "28m", "95m"} {
			if at == "95m" || x.wantAlert == "" { // every alert has fired by 95m; earlier times check for false positives
				exprs = append(exprs, map[string]any{"expr": `max by (alertname) (ALERTS{alertstate="firing"}) # ` + x.name, "eval_time": at, "exp_samples": expected})
			}
		}
		test["promql_expr_test"] = exprs
		tests = append(tests, test)
	}
	for _, name := range names {
		if !fired[name] {
			t.Errorf("nothing here makes %s fire", name)
		}
	}
	rules, err := filepath.Abs(rulesFile)
	requireNoError(t, err)
	body, err := json.Marshal(map[string]any{"rule_files": []string{rules}, "evaluation_interval": "1m", "tests": tests})
	requireNoError(t, err)
	file := filepath.Join(t.TempDir(), "tests.yml")
	requireNoError(t, os.WriteFile(file, body, 0o600))
	runPromtool(t, nil, "test", "rules", file)
}

// writeFastRules writes a copy of the shipped rules without their delays and returns
// its path.
func writeFastRules(t *testing.T) string {
	text, err := os.ReadFile(rulesFile)
	requireNoError(t, err)
	fast := regexp.MustCompile(`(?m)^(\s+for: )\w+$`).ReplaceAllString(string(text), "${1}0s")
	for _, long := range []string{"> 300", "> 1800", "> 3 * 86400"} {
		fast = strings.ReplaceAll(fast, "_seconds{workers=\"none\"}) "+long, "_seconds{workers=\"none\"}) > 0")
		fast = strings.ReplaceAll(fast, "oldest_seconds) "+long, "oldest_seconds) > 0")
	}
	file := filepath.Join(t.TempDir(), "rules.yml")
	requireNoError(t, os.WriteFile(file, []byte(fast), 0o600))
	return file
}

// prometheus is a server that scrapes an engine.
type prometheus struct {
	t   *testing.T
	url string
}

func startPrometheus(t *testing.T, rules, target string) *prometheus {
	return startPrometheusWith(t, freeAddress(t), fmt.Sprintf(`global: {scrape_interval: 200ms, evaluation_interval: 200ms}
rule_files: [%q]
scrape_configs: [{job_name: penstock, static_configs: [{targets: [%q]}]}]
`, rules, target))
}

// startPrometheusWith starts a server on address with the text of a configuration file.
func startPrometheusWith(t *testing.T, address, text string) *prometheus {
	program, err := exec.LookPath("prometheus")
	if err != nil {
		skipMissingDependency(t, "prometheus", err.Error())
	}
	dir := t.TempDir()
	config := filepath.Join(dir, "prometheus.yml")
	requireNoError(t, os.WriteFile(config, []byte(text), 0o600))
	ctx, stop := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, program, "--config.file="+config, "--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+address)
	log := &tailBuffer{}
	cmd.Stdout, cmd.Stderr = log, log
	requireNoError(t, cmd.Start())
	t.Cleanup(func() {
		stop()
		_ = cmd.Wait() // ignore the error, because the process was killed
		if t.Failed() {
			t.Logf("prometheus said:\n%s", log)
		}
	})
	return &prometheus{t, "http://" + address}
}

// query returns the label sets of the series that expr matches.
func (p *prometheus) query(expr string) (found []map[string]string, err error) {
	resp, err := http.Get(p.url + "/api/v1/query?query=" + url.QueryEscape(expr))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var answer struct {
		Status, Error string
		Data          struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return nil, err
	}
	if answer.Status != "success" {
		return nil, fmt.Errorf("%s: %s", expr, answer.Error)
	}
	for _, r := range answer.Data.Result {
		found = append(found, r.Metric)
	}
	return found, nil
}

func (p *prometheus) firingAlerts() (names []string, err error) {
	found, err := p.query(`ALERTS{alertstate="firing"}`)
	for _, a := range found {
		names = append(names, a["alertname"])
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

const failingWorkflow = `
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: failing}
spec: {initial: broken, states: {broken: {final: failed}}}
`

// A real engine exposes the metrics that the alerts and the dashboard use, and a
// real Prometheus fires alerts for it.
func TestPrometheus_MonitorsEngine(t *testing.T) {
	t.Parallel()
	workflows := t.TempDir()
	file := filepath.Join(workflows, "all.yaml")
	requireNoError(t, os.WriteFile(file, []byte(tracedDefinitions+failingWorkflow), 0o600))
	dir := t.TempDir()
	e := running.Engine(t, engine.Options{Dir: dir, Listen: "127.0.0.1:0", HTTP: "127.0.0.1:0", Sync: "lazy", Workflows: []string{workflows}})
	resp, err := http.Get(e.Info().HTTP + "/metrics")
	requireNoError(t, err)
	defer resp.Body.Close()
	runPromtool(t, resp.Body, "check", "metrics")

	p := startPrometheus(t, writeFastRules(t), strings.TrimPrefix(e.Info().HTTP, "http://"))
	eventually(t, "the engine is scraped", func() (bool, error) {
		found, err := p.query("rate(penstock_records_total[2s])") // a rate needs several scrapes
		return len(found) > 0, err
	})
	if names, err := p.firingAlerts(); err != nil || len(names) > 0 {
		t.Errorf("for a sound installation these fire: %v, %v", names, err)
	}
	p.checkDashboard()

	cred, err := bus.ReadCredential(filepath.Join(dir, engine.AdminFile))
	requireNoError(t, err)
	admin, err := bus.Connect(t.Context(), cred)
	requireNoError(t, err)
	defer admin.Close()
	ask := func(verb string, request any) {
		t.Helper()
		_, err := admin.Request(t.Context(), verb, request, nil)
		requireNoError(t, err)
	}
	ask(events.VerbStart, events.StartRun{ID: "s", Workflow: "road"}) // the run stays queued, because no worker handles its task
	for i := range 5 {
		ask(events.VerbStart, events.StartRun{ID: fmt.Sprint(i), Workflow: "failing"})
	}
	requireNoError(t, os.WriteFile(file, []byte(tracedDefinitions+failingWorkflow+"\nnonsense"), 0o600))
	want := []string{"PenstockDefinitions", "PenstockNoWorker", "PenstockRunsFail"}
	eventually(t, fmt.Sprint("these fire: ", want), func() (bool, error) {
		names, err := p.firingAlerts()
		return slices.Equal(names, want), cmp.Or(err, fmt.Errorf("these do: %v", names))
	})
}

// checkDashboard runs every dashboard query and checks that each panel has data.
func (p *prometheus) checkDashboard() {
	text, err := os.ReadFile(dashboardFile)
	requireNoError(p.t, err)
	var board struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	requireNoError(p.t, json.Unmarshal(text, &board))
	n := 0
	for _, panel := range board.Panels {
		found := panel.Targets == nil
		for _, target := range panel.Targets {
			n++
			series, err := p.query(strings.NewReplacer("$job", ".*", "$__rate_interval", "2s").Replace(target.Expr))
			if err != nil {
				p.t.Errorf("%s: %v", panel.Title, err)
			}
			found = found || len(series) > 0
		}
		if !found && panel.Title != "How long the oldest task has waited" { // this panel is empty because no task is waiting
			p.t.Errorf("%s shows nothing", panel.Title)
		}
	}
	if n < 20 {
		p.t.Errorf("the dashboard has %d queries", n)
	}
}
