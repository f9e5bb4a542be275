package scenario_test

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/penstock-cd/penstock/engine/scenario"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

var canaryRuns = flag.Int("canary-runs", 30, "simulated deployments for each row of TestComparison_ErrorRates")

const canaryDefinitions = `
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: flow}
spec:
  initial: production
  states:
    production:
      deploy: {environment: production, strategy: canary, artifact: 'sha256:new', steps: [%s, {weight: 100}], analysis: auto}
      next: promoted
      onInconclusive: inconclusive
      onFail: rolledBack
    promoted: {final: succeeded}
    inconclusive: {final: failed}
    rolledBack: {final: failed}
`

// trafficModel describes 30 seconds of traffic. Latency is log-normal.
type trafficModel struct {
	perSecond, errorRate float64
	median, sigma        float64 // of the old version's latency, in seconds
	errorFactor          float64 // of the new version, relative to the old one
	latencyFactor        float64
	sharedErrorRate      float64 // added to both versions
	retries              int     // failing requests of one client, routed by weight
	slowShare            float64 // of the new version's requests, which take 2 seconds
	pauseChance          float64 // that an instance, which has 10% of the traffic, stalls for a second
}

// routerBounds are the bounds of the router's latency buckets.
var routerBounds = func() (bounds []any) {
	for i := range 60 {
		bounds = append(bounds, 0.0001*math.Pow(1.2, float64(i)))
	}
	return bounds
}()

var prometheusBounds = []any{.005, .01, .025, .05, .1, .25, .5, 1., 2.5, 5., 10.}

func drawBinomial(r *rand.Rand, n int64, p float64) (k int64) {
	switch mean := float64(n) * p; {
	case p <= 0:
		return 0
	case p >= 1:
		return n
	case p > 0.5:
		return n - drawBinomial(r, n, 1-p)
	case mean > 50:
		return min(n, max(0, int64(math.Round(mean+r.NormFloat64()*math.Sqrt(mean*(1-p))))))
	}
	for trial := 0.0; ; k++ {
		if trial += math.Floor(math.Log(1-r.Float64())/math.Log1p(-p)) + 1; trial > float64(n) {
			return k
		}
	}
}

func drawLatency(r *rand.Rand, bounds []any, n int64, median, sigma float64) (buckets []any) {
	above := 1.0
	for _, bound := range bounds {
		next := math.Erfc(math.Log(bound.(float64)/median)/sigma/math.Sqrt2) / 2
		k := drawBinomial(r, n, 1-next/max(above, 1e-300))
		buckets, n, above = append(buckets, k), n-k, next
	}
	return append(buckets, n)
}

func (m trafficModel) draw(r *rand.Rand, weight int, bounds []any) (errors, latency *workflows.TaskAnswer) {
	all, share := int64(30*m.perSecond), float64(weight)/100
	total := drawBinomial(r, all, share)
	bad, oldBad := drawBinomial(r, total, m.errorRate*m.errorFactor+m.sharedErrorRate), drawBinomial(r, all-total, m.errorRate+m.sharedErrorRate)
	retries := drawBinomial(r, int64(m.retries), share)
	oldRetries := int64(m.retries) - retries
	errors = &workflows.TaskAnswer{Outputs: map[string]any{"total": total + retries, "bad": bad + retries, "baselineTotal": all - total + oldRetries, "baselineBad": oldBad + oldRetries}}
	latency = &workflows.TaskAnswer{Outputs: map[string]any{"bounds": bounds,
		"buckets": drawLatency(r, bounds, total-bad, m.median*m.latencyFactor, m.sigma), "baselineBuckets": drawLatency(r, bounds, all-total-oldBad, m.median, m.sigma)}}
	if slow := drawBinomial(r, total-bad, m.slowShare); slow > 0 {
		buckets := drawLatency(r, bounds, total-bad-slow, m.median*m.latencyFactor, m.sigma)
		for i, n := range drawLatency(r, bounds, slow, 2, 0.05) {
			buckets[i] = buckets[i].(int64) + n.(int64)
		}
		latency.Outputs["buckets"] = buckets
	}
	for instance := range 10 {
		if r.Float64() < m.pauseChance {
			buckets := latency.Outputs[map[bool]string{true: "buckets", false: "baselineBuckets"}[instance*10 < weight]].([]any)
			for i, n := range drawLatency(r, bounds, int64(m.perSecond/10), m.median+0.5, m.sigma) {
				buckets[i] = buckets[i].(int64) + n.(int64)
			}
		}
	}
	return errors, latency
}

// TestComparison_ErrorRates runs the engine with the default settings on simulated
// traffic. With -v -canary-runs 1000, it prints the table in docs/canary-reference.md.
func TestComparison_ErrorRates(t *testing.T) {
	slack := 1e-6
	if *canaryRuns < 1000 { // too few to resolve 1%, so allow one more run
		slack += 100 / float64(*canaryRuns)
	}
	type vary func(sample int, m *trafficModel)
	outage := func(sample int, m *trafficModel) {
		if sample >= 8 && sample < 12 {
			m.sharedErrorRate, m.median = 0.2, 1
		}
	}
	for seed, row := range []struct {
		name                 string
		perSecond, errorRate float64
		vary                 vary
		weights              []int // each is analyzed for 10 minutes; default: 10
		coarse               bool  // Prometheus's default buckets instead of the router's
		rollback, promote    [2]float64
	}{
		{name: "identical", perSecond: 20, errorRate: .005, rollback: [2]float64{0, 1}, promote: [2]float64{97, 100}},
		{name: "identical", perSecond: 200, errorRate: .001, rollback: [2]float64{0, 1}, promote: [2]float64{97, 100}},
		{name: "identical, shared outage for 2 minutes", perSecond: 200, errorRate: .001, vary: outage, rollback: [2]float64{0, 1}, promote: [2]float64{97, 100}},
		{name: "identical, load and error rate rise and fall tenfold", perSecond: 200, errorRate: .001, rollback: [2]float64{0, 1}, promote: [2]float64{97, 100},
			vary: func(sample int, m *trafficModel) {
				load := math.Pow(10, math.Sin(float64(sample)/2)/2)
				m.perSecond, m.errorRate, m.median = m.perSecond*load, m.errorRate*load, m.median*math.Sqrt(load)
			}},
		{name: "identical, steps of 5%, 25% and 50%", perSecond: 200, errorRate: .001, weights: []int{5, 25, 50}, rollback: [2]float64{0, 1}, promote: [2]float64{97, 100}},
		{name: "identical, but starts 5 times slower, with a half-life of 30 s", perSecond: 200, errorRate: .001, rollback: [2]float64{0, 1}, promote: [2]float64{97, 100},
			vary: func(sample int, m *trafficModel) { m.latencyFactor = 1 + 4*math.Pow(0.5, float64(sample)+0.5) }},
		{name: "identical, each of 10 instances stalls for 1 s every 2 minutes", perSecond: 2000, errorRate: .001, rollback: [2]float64{0, 1}, promote: [2]float64{96, 100},
			vary: func(_ int, m *trafficModel) { m.pauseChance = 0.25 }},
		{name: "identical, a client retries 100 times every 2 minutes", perSecond: 20, errorRate: .005, rollback: [2]float64{0, 1}, promote: [2]float64{95, 100},
			vary: func(sample int, m *trafficModel) {
				if sample%4 == 1 {
					m.retries = 100
				}
			}},
		{name: "5 times the errors", perSecond: 20, errorRate: .005, rollback: [2]float64{95, 100}, promote: [2]float64{0, 5},
			vary: func(_ int, m *trafficModel) { m.errorFactor = 5 }},
		{name: "3 times the errors", perSecond: 200, errorRate: .001, rollback: [2]float64{85, 100}, promote: [2]float64{0, 10},
			vary: func(_ int, m *trafficModel) { m.errorFactor = 3 }},
		{name: "10 times the errors, starting after a shared outage", perSecond: 200, errorRate: .001, rollback: [2]float64{95, 100}, promote: [2]float64{0, 5},
			vary: func(sample int, m *trafficModel) {
				if outage(sample, m); sample >= 12 {
					m.errorFactor = 10
				}
			}},
		{name: "50% higher latency", perSecond: 20, errorRate: .005, rollback: [2]float64{95, 100}, promote: [2]float64{0, 5},
			vary: func(_ int, m *trafficModel) { m.latencyFactor = 1.5 }},
		{name: "50% higher latency, σ = 1", perSecond: 20, errorRate: .005, rollback: [2]float64{20, 100}, promote: [2]float64{0, 60},
			vary: func(_ int, m *trafficModel) { m.latencyFactor, m.sigma = 1.5, 1 }},
		{name: "50% higher latency, default Prometheus buckets", perSecond: 20, errorRate: .005, coarse: true, rollback: [2]float64{95, 100}, promote: [2]float64{0, 5},
			vary: func(_ int, m *trafficModel) { m.latencyFactor = 1.5 }},
		{name: "20% of requests take 2 s, at a weight of 50%", perSecond: 20, errorRate: .005, weights: []int{50}, rollback: [2]float64{99, 100},
			vary: func(_ int, m *trafficModel) { m.slowShare = 0.2 }},
		{name: "2% of requests take 2 s", perSecond: 200, errorRate: .001, rollback: [2]float64{95, 100}, promote: [2]float64{0, 5},
			vary: func(_ int, m *trafficModel) { m.slowShare = 0.02 }},
		{name: "10% higher latency", perSecond: 2000, errorRate: .001, rollback: [2]float64{0, 1}, promote: [2]float64{97, 100},
			vary: func(_ int, m *trafficModel) { m.latencyFactor = 1.1 }},
		{name: "identical", perSecond: 2, errorRate: .005, rollback: [2]float64{0, 1}},
	} {
		weights, steps, bounds := row.weights, "", routerBounds
		if weights == nil {
			weights = []int{10}
		}
		for _, weight := range weights {
			steps += fmt.Sprintf(", {weight: %d}, {analyze: 10m}", weight)
		}
		if row.coarse {
			bounds = prometheusBounds
		}
		catalog := loadCanaryCatalog(t, steps[2:])
		r, ends := rand.New(rand.NewPCG(1, uint64(seed))), map[string]float64{}
		for range *canaryRuns {
			tasks := map[string][]*workflows.TaskAnswer{}
			for sample := range 20 * len(weights) {
				m := trafficModel{perSecond: row.perSecond, errorRate: row.errorRate, median: 0.1, sigma: 0.5, errorFactor: 1, latencyFactor: 1}
				if row.vary != nil {
					row.vary(sample, &m)
				}
				errors, latency := m.draw(r, weights[sample/20], bounds)
				tasks["production.errors"], tasks["production.latency"] = append(tasks["production.errors"], errors), append(tasks["production.latency"], latency)
			}
			ends[playCanary(t, catalog, tasks).Path[1]] += 100 / float64(*canaryRuns)
		}
		t.Logf("| %g/s, %g%% | %s | %.1f%% | %.1f%% | %.1f%% |", row.perSecond, 100*row.errorRate, row.name, ends["rolledBack"], ends["inconclusive"], ends["promoted"])
		for end, limits := range map[string][2]float64{"rolledBack": row.rollback, "promoted": row.promote} {
			if got := ends[end]; got < limits[0]-slack || got > limits[1]+slack {
				t.Errorf("%s at %g/s: %s in %.1f%% of runs, want %g%% to %g%%", row.name, row.perSecond, end, got, limits[0], limits[1])
			}
		}
	}
}

// A version that fails every request is rolled back by the sample in which it reaches
// 20 requests, at any weight.
func TestComparison_BrokenVersionFailsAtOnce(t *testing.T) {
	for _, weight := range []int64{1, 10, 50, 75, 90} {
		catalog := loadCanaryCatalog(t, fmt.Sprintf("{weight: %d}, {analyze: 10m}", weight))
		broken := &workflows.TaskAnswer{Outputs: map[string]any{"total": 20, "bad": 20, "baselineTotal": 20 * (100 - weight) / weight}}
		for _, healthy := range []int{0, 15} {
			answers := []*workflows.TaskAnswer{{Outputs: map[string]any{"value": 0.01, "baseline": 0.01}, Times: healthy}, broken}
			result := playCanary(t, catalog, map[string][]*workflows.TaskAnswer{"production.errors": answers[1-min(healthy, 1):]})
			samples := 0
			for _, m := range result.Story {
				if m.Event.Type == events.TaskFinished && m.Event.Data.State == "production.errors" {
					samples++
				}
			}
			if result.Path[1] != "rolledBack" || samples != healthy+1 {
				t.Errorf("at %d%% after %d healthy samples: %v after %d samples", weight, healthy, result.Path, samples)
			}
		}
	}
}

func loadCanaryCatalog(t *testing.T, steps string) *workflows.Catalog {
	t.Helper()
	set, problems := parse.Files([]parse.File{{Name: "flow.yaml", Content: fmt.Appendf(nil, canaryDefinitions, steps)}})
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	return set.Catalog()
}

func playCanary(t *testing.T, catalog *workflows.Catalog, tasks map[string][]*workflows.TaskAnswer) *scenario.Result {
	t.Helper()
	result := scenario.Play(catalog, &workflows.Scenario{Spec: workflows.ScenarioSpec{Workflow: "flow", Tasks: tasks,
		Environments: map[string]*workflows.Situation{"production": {Deployed: "sha256:old"}}}})
	if len(result.Path) != 2 {
		t.Fatalf("%+v", result)
	}
	return result
}
