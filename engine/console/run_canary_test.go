package console

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// sampleRecord returns a stored record for a finished sample task.
func sampleRecord(t *testing.T, v int64, h events.Happening, rules ...record.Decision) events.StoredRecord {
	t.Helper()
	h.Kind, h.State = "sample", "production.errors"
	p, err := json.Marshal(record.Record{Format: record.FormatVersion, V: v, T: 1_796_000_000_000 + v*30_000, Decisions: rules, Events: []record.Emitted{{Type: events.TaskFinished, Data: h}}, State: []byte("{}")})
	if err != nil {
		t.Fatal(err)
	}
	return events.StoredRecord{Seq: uint64(v), Record: p}
}

func TestCanary_FlagReleaseComparesUsers(t *testing.T) {
	t.Parallel()
	with := record.Decision{Rule: "spec.states.production.release.analysis[0].pass", Source: "value <= baseline", Value: true}
	run := events.RunView{ID: "r9", Title: "new checkout", Workflow: "reveal", Path: []events.Step{{State: "production", Kind: "release"}},
		Waiting: []events.WaitReason{{State: "production", What: "analysis", Environment: "new-checkout@production", Notes: []string{"25% of users get new-checkout in production"}}}}
	h := newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbGet: run, events.VerbWhy: events.WhyView{Run: run, Waiting: run.Waiting}, events.VerbRecords: events.Records{
		Records: []events.StoredRecord{sampleRecord(t, 1, events.Happening{Outcome: events.Succeeded, Outputs: map[string]any{"value": 0.1, "baseline": 0.2}}, with)}}}))
	assertPageShows(t, httpGet(h, "marta's", "/runs/r9/canary"), `<th scope="col">Flag on</th><th scope="col">Flag off</th>`, "<td>passed")
	assertPageShows(t, httpGet(h, "marta's", "/runs/r9"), "25% of users get new-checkout in production")
}

func TestCanary_ChartsRecordedSamples(t *testing.T) {
	t.Parallel()
	rule := func(name, source string, held bool) record.Decision {
		return record.Decision{Rule: "spec.states.production.deploy.analysis[0]." + name, Source: source, Value: held}
	}
	value := func(v float64) events.Happening {
		return events.Happening{Outcome: events.Succeeded, Outputs: map[string]any{"value": v, "baseline": 0.002}}
	}
	parts := []events.Records{
		{Next: 2, Records: []events.StoredRecord{sampleRecord(t, 1, value(0.001), rule("pass", "value < 0.01", true), rule("fail", "value > 0.05", false)),
			sampleRecord(t, 2, value(0.2), rule("pass", "value < 0.01", false), rule("fail", "value > 0.05", true))}},
		{Records: []events.StoredRecord{sampleRecord(t, 3, value(0.03), rule("pass", "value < 0.01", false), rule("fail", "value > 0.05", false)),
			sampleRecord(t, 4, events.Happening{Outcome: events.Failed, Error: &events.TaskError{Message: "<no> answer"}}),
			sampleRecord(t, 5, value(0.004), rule("pass", "value < 0.01", true))}},
	}
	run := events.RunView{ID: "r9", Title: "faster", Path: []events.Step{{State: "production", Kind: "deploy"}}}
	h := newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbGet: run, events.VerbRecords: func(body []byte) any {
		var q events.GetRun
		captureRequest(&q)(body)
		return parts[min(q.After, 1)]
	}, events.VerbEnvironments: events.Environments{Environments: []events.EnvironmentView{{Name: "shop", Holder: "r9", Open: true, Canary: &events.CanaryView{Run: "r9", Status: events.CanaryRunning}}}}}))
	for _, path := range []string{"/runs/r9/canary", "/environments/shop"} {
		w := httpGet(h, "marta's", path)
		assertPageShows(t, w, "errors: 0.004", "value &lt; 0.01", "5 samples, of which 2 passed and 1 failed",
			`<path class="limit" d="M44.0 108.7L354.0 108.7"/>`, `<path class="line" d="M44.0 113.5L121.5 8.0L`, `<th scope="col">Old version</th>`, "0.002", "&lt;no&gt; answer")
		if n := strings.Count(w.Body.String(), "inconclusive"); n != 2 {
			t.Errorf("%s: %d samples are inconclusive", path, n)
		}
	}
}

func TestCanary_ChartsComparisonWithConfidenceBand(t *testing.T) {
	t.Parallel()
	sample := func(v int64, verdict string, total, bad int64, estimate ...any) events.StoredRecord {
		return sampleRecord(t, v, events.Happening{Outcome: events.Succeeded}, record.Decision{Rule: "spec.states.production.deploy.analysis[0].compare", Value: verdict,
			Inputs: record.Values{"compare": "errors", "percentile": 0, "total": total, "bad": bad, "estimates": map[string]any{"0": estimate}}})
	}
	run := events.RunView{ID: "r9", Title: "faster", Path: []events.Step{{State: "production", Kind: "deploy"}}}
	h := newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbGet: run, events.VerbRecords: events.Records{Records: []events.StoredRecord{
		sample(1, events.ComparisonTooFew, 200, 0, 0.0, 0.001, 0.0, 0.03), sample(3, events.ComparisonRegression, 12000, 49, 0.0041, 0.001, 0.003, 0.006)}}}))
	assertPageShows(t, httpGet(h, "marta's", "/runs/r9/canary"), "0.41% errors against 0.10% for the old version (49 of 12,000 requests)",
		">0.60%</text>", "1m</text>", `<path class="band" d="M44.0 8.0L354.0 8.0L354.0 61.0L44.0 114.0"/>`, "99% confidence band", "<td>needs more traffic")
}
