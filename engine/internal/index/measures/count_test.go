package measures

import (
	"fmt"
	"slices"
	"testing"
	"time"
	_ "time/tzdata" // embed the time zone database for machines that lack one

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

// baseTime is a Monday.
var baseTime = time.Date(2026, 11, 2, 0, 0, 0, 0, time.UTC)

func millisAt(after time.Duration) int64 { return baseTime.Add(after).UnixMilli() }

const hour = time.Hour

func countRuns(runs []Run, q Query) events.Measures { return NewHistory(runs).Count(q) }

// deployRun returns a run that builds an artifact and has it live in production an
// hour after starting. The commit is 30 minutes older than the run.
func deployRun(artifact string, at time.Duration, change ...func(*Run)) Run {
	r := Run{ID: fmt.Sprintf("%s@%v", artifact, at), Workflow: "release", Started: millisAt(at - hour),
		Builds:      []Build{{Repository: "shop.git", Commit: "of " + artifact, Artifact: artifact, At: millisAt(at - 90*time.Minute)}},
		Deployments: []Deployment{{Environment: "production", Artifact: artifact, Began: millisAt(at - time.Minute), Served: millisAt(at), Live: millisAt(at)}}}
	for _, c := range change {
		c(&r)
	}
	return r
}

// redeployRun returns a run that deploys an artifact built earlier.
func redeployRun(artifact string, at time.Duration, change ...func(*Run)) Run {
	return deployRun(artifact, at, append([]func(*Run){func(r *Run) { r.Builds = nil }}, change...)...)
}

func asHotfix(r *Run)       { r.Hotfix = true }
func withBreakGlass(r *Run) { r.Deployments[0].Glass = true }

// rolledBack makes the deployment a canary that its run rolled back after a delay.
func rolledBack(after time.Duration) func(*Run) {
	return func(r *Run) {
		d := &r.Deployments[0]
		d.Live, d.Failed, d.Restored = 0, true, d.Served+after.Milliseconds()
	}
}

// withUnknownResult marks the deployment's result as not known.
func withUnknownResult(r *Run) {
	d := &r.Deployments[0]
	d.Live, d.Failed = 0, true
}

func noTraffic(r *Run) { r.Deployments[0].Served, r.Deployments[0].Live = 0, 0 }

func inEnvironment(environment string) func(*Run) {
	return func(r *Run) { r.Deployments[0].Environment = environment }
}

// testQuery covers two weeks and two environments.
func testQuery() Query {
	return Query{From: baseTime, To: baseTime.AddDate(0, 0, 14), Zone: time.UTC, Reads: func(w string) bool { return w != "secret" }, Places: map[string]Place{
		"staging": PlaceOf("staging", nil), "production": PlaceOf("production", map[string]string{"service": "shop"})}}
}

// metricsSummary is a summary of the metrics.
type metricsSummary struct {
	Deployments, Failed, Rework int
	Recovery                    []time.Duration // number of recoveries, followed by their median duration
}

func summarizeMeasure(m events.Measure) metricsSummary {
	c := metricsSummary{Deployments: m.Deployments, Failed: m.Failed, Rework: m.Rework}
	if m.Recovery.Of > 0 {
		c.Recovery = []time.Duration{time.Duration(m.Recovery.Of), time.Duration(m.Recovery.Median) * time.Second}
	}
	return c
}

func TestCount_DeploymentsAndFailures(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		runs []Run
		want metricsSummary
	}{
		"nothing was deployed":       {nil, metricsSummary{}},
		"two successful deployments": {[]Run{deployRun("v1", 2*hour), deployRun("v2", 4*hour)}, metricsSummary{Deployments: 2}},
		"a new run of the live artifact is a deployment, and no failure": {
			[]Run{deployRun("v1", 2*hour), redeployRun("v1", 4*hour)}, metricsSummary{Deployments: 2}},
		"an attempt that changed nothing is not counted": {
			[]Run{deployRun("v1", 2*hour), deployRun("v2", 4*hour, noTraffic)}, metricsSummary{Deployments: 1}},
		"a rolled-back canary is a failure": {
			[]Run{deployRun("v1", 2*hour), deployRun("v2", 4*hour, rolledBack(10*time.Minute))},
			metricsSummary{Deployments: 2, Failed: 1, Recovery: []time.Duration{1, 10 * time.Minute}}},
		"a deployment after an automatic rollback is not rework": {
			[]Run{deployRun("v1", 2*hour), deployRun("v2", 4*hour, rolledBack(hour)), deployRun("v3", 8*hour)},
			metricsSummary{Deployments: 3, Failed: 1, Recovery: []time.Duration{1, hour}}},
		"a rollback marks the previous deployment as failed": {
			[]Run{deployRun("v1", 2*hour), deployRun("v2", 4*hour), redeployRun("v1", 5*hour)},
			metricsSummary{Deployments: 3, Failed: 1, Rework: 1, Recovery: []time.Duration{1, hour}}},
		"a late rollback is rework, and no failed deployment": {
			[]Run{deployRun("v1", 2*hour), deployRun("v2", 4*hour), redeployRun("v1", 29*hour)}, metricsSummary{Deployments: 3, Rework: 1}},
		"rolling forward is not a rollback": {
			[]Run{deployRun("v1", 2*hour), deployRun("v2", 4*hour), redeployRun("v1", 5*hour), redeployRun("v2", 6*hour)},
			metricsSummary{Deployments: 4, Failed: 1, Rework: 1, Recovery: []time.Duration{1, hour}}},
		"rolling back past a burst is one failure": {
			[]Run{deployRun("v1", 2*hour), deployRun("v2", 3*hour), deployRun("v3", 4*hour), redeployRun("v1", 5*hour)},
			metricsSummary{Deployments: 4, Failed: 1, Rework: 1, Recovery: []time.Duration{1, hour}}},
		"two steps back are two failures": {
			[]Run{deployRun("v1", 2*hour), deployRun("v2", 3*hour), deployRun("v3", 4*hour), redeployRun("v2", 5*hour), redeployRun("v1", 7*hour)},
			metricsSummary{Deployments: 5, Failed: 2, Rework: 2, Recovery: []time.Duration{2, 90 * time.Minute}}},
		"a hotfix": {[]Run{deployRun("v1", 2*hour), deployRun("v2", 5*hour, asHotfix)},
			metricsSummary{Deployments: 2, Failed: 1, Rework: 1, Recovery: []time.Duration{1, 3 * hour}}},
		"break-glass access": {[]Run{deployRun("v1", 2*hour), deployRun("v2", 5*hour, withBreakGlass)},
			metricsSummary{Deployments: 2, Failed: 1, Rework: 1, Recovery: []time.Duration{1, 3 * hour}}},
		"a first deployment repairs nothing": {[]Run{deployRun("v1", 2*hour, asHotfix, withBreakGlass)}, metricsSummary{Deployments: 1}},
		"a hotfix after an automatic rollback does not fail the good deployment": {
			[]Run{deployRun("v1", 2*hour), deployRun("v2", 4*hour, rolledBack(hour)), deployRun("v3", 6*hour, asHotfix)},
			metricsSummary{Deployments: 3, Failed: 1, Rework: 1, Recovery: []time.Duration{1, hour}}},
		"state unknown until the next deployment": {
			[]Run{deployRun("v1", 2*hour), deployRun("v2", 4*hour, withUnknownResult), deployRun("v3", 60*hour)},
			metricsSummary{Deployments: 3, Failed: 1, Rework: 1, Recovery: []time.Duration{1, 56 * hour}}},
		"a rolled-back canary is not a recovery": {
			[]Run{deployRun("v2", 4*hour, withUnknownResult), deployRun("v3", 5*hour, rolledBack(30*time.Minute)), deployRun("v4", 6*hour)},
			metricsSummary{Deployments: 3, Failed: 2, Rework: 2, Recovery: []time.Duration{2, 75 * time.Minute}}},
		"still broken": {[]Run{deployRun("v1", 2*hour, withUnknownResult)}, metricsSummary{Deployments: 1, Failed: 1}},
		"repositories in one environment are counted separately": {
			[]Run{deployRun("v1", 2*hour), deployRun("other", 3*hour, func(r *Run) { r.Builds[0].Repository = "mail.git" }), redeployRun("v1", 4*hour)},
			metricsSummary{Deployments: 3}},
	} {
		slices.Reverse(c.runs) // the order of the runs must not affect the result
		if diff := cmp.Diff(c.want, summarizeMeasure(countRuns(c.runs, testQuery()).Total)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestLeadTime_StartsAtCommit(t *testing.T) {
	t.Parallel()
	withoutCommitTime := func(r *Run) { r.Builds[0].At = 0 }
	promoted := redeployRun("v1", 10*hour, inEnvironment("production"))
	for name, c := range map[string]struct {
		runs  []Run
		want  events.Span
		start int
	}{
		"known":                                 {[]Run{deployRun("v1", 5*hour)}, events.Span{Of: 1, Median: 5400, Slow: 5400, Few: true}, 0},
		"unknown commit time, built by the run": {[]Run{deployRun("v1", 5*hour, withoutCommitTime)}, events.Span{Of: 1, Median: 3600, Slow: 3600, Few: true}, 1},
		"unknown commit time, built elsewhere": {
			[]Run{redeployRun("v1", 5*hour)}, events.Span{Of: 1, Median: 3600, Slow: 3600, Few: true}, 1},
		"promoted by another run": {
			[]Run{deployRun("v1", 5*hour, inEnvironment("staging")), promoted}, events.Span{Of: 1, Median: 6.5 * 3600, Slow: 6.5 * 3600, Few: true}, 0},
		"promoted with an unknown build time": {
			[]Run{deployRun("v1", 5*hour, withoutCommitTime, inEnvironment("staging")), promoted}, events.Span{Of: 1, Median: 6 * 3600, Slow: 6 * 3600, Few: true}, 1},
		"a rollback deploys no new commits": {
			[]Run{deployRun("v1", 5*hour), deployRun("v2", 6*hour), redeployRun("v1", 7*hour)}, events.Span{Of: 2, Median: 5400, Slow: 5400, Few: true}, 0},
		"a commit time in the future": {
			[]Run{deployRun("v1", 5*hour, func(r *Run) { r.Builds[0].At = millisAt(30 * hour) })}, events.Span{Of: 1, Few: true}, 0},
		"rolled back, then live on the second attempt": {
			[]Run{deployRun("v1", 5*hour, rolledBack(hour)), redeployRun("v1", 8*hour)}, events.Span{Of: 1, Median: 4.5 * 3600, Slow: 4.5 * 3600, Few: true}, 0},
	} {
		if got := countRuns(c.runs, testQuery()).Total; got.LeadTime != c.want || got.FromStart != c.start {
			t.Errorf("%s: %+v, of these %d from the start of a run; want %+v, %d", name, got.LeadTime, got.FromStart, c.want, c.start)
		}
	}
}

func TestCount_MultiRegionRunIsOneServiceDeployment(t *testing.T) {
	t.Parallel()
	q := testQuery()
	q.Places = map[string]Place{}
	for _, name := range []string{"edge-1", "edge-2"} {
		q.Places[name] = PlaceOf(name, map[string]string{"tier": "prod", "service": "edge"})
	}
	r := deployRun("v1", 2*hour, inEnvironment("edge-1"))
	second := r.Deployments[0]
	second.Environment, second.Served, second.Live = "edge-2", millisAt(4*hour), millisAt(4*hour)
	r.Deployments = append(r.Deployments, second)
	history := NewHistory([]Run{r})
	out := history.Count(q)
	if diff := cmp.Diff(out, history.Count(q)); diff != "" {
		t.Errorf("counting changed the history (-first +second):\n%s", diff)
	}
	if len(out.Environments) != 2 || out.Environments[1].Deployments != 1 || out.Environments[1].Environment != "edge-2" {
		t.Errorf("by environment: %+v", out.Environments)
	}
	for _, m := range append(out.Services, out.Total) {
		if m.Deployments != 1 || m.LeadTime.Median != 3.5*3600 {
			t.Errorf("together: %+v", m)
		}
	}
}

func TestPlaceOf_FallsBackToName(t *testing.T) {
	t.Parallel()
	for name, labels := range map[string]map[string]string{
		"production": nil, "shop-prod": nil, "eu.live": nil, "shop-production": nil, "prod-eu": nil, "test-runner-prod": nil, "pre-prod": {"stage": "live"},
		"store": {"tier": "prod"}, "edge": {"stage": "Production"}} {
		if p := PlaceOf(name, labels); !p.Production || p.Service != name {
			t.Errorf("%s %v: %+v", name, labels, p)
		}
	}
	for name, labels := range map[string]map[string]string{"staging": nil, "products": nil, "production-copy": {"stage": "staging"}, "delivery": nil,
		"pre-prod": nil, "preprod": nil, "shop-non-prod": nil, "prod-test": nil, "test-prod": nil, "live-preview": nil, "live-chat-staging": nil,
		"qa": {"tier": "non-prod"}, "prod": {"stage": "prod-eu"}} {
		if p := PlaceOf(name, labels); p.Production {
			t.Errorf("%s %v is production", name, labels)
		}
	}
	q := testQuery()
	q.Places = map[string]Place{"here": PlaceOf("here", nil), "there": PlaceOf("there", nil)}
	out := countRuns([]Run{deployRun("v1", 2*hour, inEnvironment("here")), deployRun("v2", 2*hour, inEnvironment("there"))}, q)
	if out.Total.Deployments != 2 || len(out.Services) != 2 {
		t.Errorf("where nothing is production: %+v", out)
	}
}

func TestFiltersAndPermissions(t *testing.T) {
	t.Parallel()
	hidden := func(r *Run) { r.Workflow = "secret" }
	runs := []Run{deployRun("v1", 2*hour, inEnvironment("staging")), deployRun("v1", 3*hour), deployRun("v2", 4*hour, hidden, asHotfix)}
	for _, c := range []struct {
		environment, service         string
		environments, total, unshown int
	}{{"", "", 2, 1, 1}, {"staging", "", 1, 1, 0}, {"production", "", 1, 1, 1}, {"", "shop", 1, 1, 1}, {"", "staging", 1, 1, 0}, {"", "none", 0, 0, 0}} {
		q := testQuery()
		q.Environment, q.Service = c.environment, c.service
		out := countRuns(runs, q)
		if len(out.Environments) != c.environments || out.Total.Deployments != c.total || out.Hidden != c.unshown {
			t.Errorf("%+v: %+v", c, out)
		}
	}
	if out := countRuns(runs, testQuery()); out.Total.Failed != 1 { // the failure counts for all users, because they can all see the environment's history
		t.Errorf("what somebody may not read has repaired v1: %+v", out.Total)
	}
}

func TestCount_WeeksStartOnMondayInRequestedZone(t *testing.T) {
	t.Parallel()
	q := testQuery()
	q.ByWeek, q.From = true, baseTime.Add(50*hour)
	sunday := deployRun("v1", 7*24*hour-30*time.Minute) // 23:30 in UTC
	runs := []Run{redeployRun("old", -40*24*hour), sunday}
	weeks := func(zone string) (list []string) {
		var err error
		if q.Zone, err = time.LoadLocation(zone); err != nil {
			t.Fatal(err)
		}
		out := countRuns(runs, q)
		if !out.From.Equal(monday(q.From, q.Zone)) {
			t.Errorf("the period begins %v", out.From)
		}
		for _, w := range out.Total.Weeks {
			list = append(list, fmt.Sprintf("%s %s %d", w.Week, w.Begins.In(q.Zone).Format("Mon 02 15:04"), w.Deployments))
		}
		return list
	}
	if diff := cmp.Diff([]string{"2026-W45 Mon 02 00:00 1", "2026-W46 Mon 09 00:00 0"}, weeks("UTC")); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{"2026-W45 Mon 02 00:00 0", "2026-W46 Mon 09 00:00 1", "2026-W47 Mon 16 00:00 0"}, weeks("Europe/Stockholm")); diff != "" {
		t.Error(diff)
	}
	// Daylight saving time ends in October, and the year has 53 weeks.
	q.From, q.To = time.Date(2026, 10, 20, 0, 0, 0, 0, time.UTC), time.Date(2027, 1, 5, 0, 0, 0, 0, time.UTC)
	got := weeks("Europe/Stockholm")
	if len(got) != 12 || got[1] != "2026-W44 Mon 26 00:00 0" || got[10] != "2026-W53 Mon 28 00:00 0" || got[11] != "2027-W01 Mon 04 00:00 0" {
		t.Errorf("%q", got)
	}
}

func TestCount_OnlyTotalByWeek(t *testing.T) {
	t.Parallel()
	q, runs := testQuery(), []Run{deployRun("v1", hour), deployRun("v2", 200*hour)}
	q.ByWeek = true
	want := countRuns(runs, q)
	for _, rows := range [][]events.Measure{want.Services, want.Environments} {
		for i := range rows {
			if len(rows[i].Weeks) == 0 {
				t.Errorf("no weeks by default in %+v", rows[i])
			}
			rows[i].Weeks = nil
		}
	}
	q.OnlyTotalByWeek = true
	if diff := cmp.Diff(want, countRuns(runs, q)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestCount_PeriodStartsAtFirstRun(t *testing.T) {
	t.Parallel()
	q := testQuery()
	q.From = baseTime.AddDate(0, 0, -80)
	runs := []Run{deployRun("v1", 1*hour), deployRun("v2", 30*hour), deployRun("v3", 100*hour), deployRun("v4", 200*hour)}
	if out := countRuns(runs, q); !out.From.Equal(baseTime) || out.Total.PerWeek != 2 {
		t.Errorf("from %v, %v a week", out.From, out.Total.PerWeek)
	}
	if out := countRuns(nil, q); !out.From.Equal(q.From) || out.Total.Deployments != 0 {
		t.Errorf("without any run: %+v", out)
	}
}

func TestCount_FlagsSmallSamples(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		values []int64
		want   events.Span
	}{
		{nil, events.Span{}},
		{[]int64{7000}, events.Span{Of: 1, Median: 7, Slow: 7, Few: true}},
		{[]int64{9000, 1000}, events.Span{Of: 2, Median: 5, Slow: 9, Few: true}},
		{[]int64{5000, 1000, 90000, 2000, 3000}, events.Span{Of: 5, Median: 3, Slow: 90}},
		{[]int64{10e3, 9e3, 8e3, 7e3, 6e3, 5e3, 4e3, 3e3, 2e3, 1e3}, events.Span{Of: 10, Median: 6, Slow: 9}},
	} {
		if got := span(slices.Clone(c.values)); got != c.want {
			t.Errorf("%v: %+v, want %+v", c.values, got, c.want)
		}
	}
}

func TestCount_TimeBreakdown(t *testing.T) {
	t.Parallel()
	spends := func(approval, window time.Duration) func(*Run) {
		return func(r *Run) {
			r.Spent = []Spent{{"build", "", "worker", 1000}, {"build", "", "task", 60_000}, {"approve", "production", "approval", approval.Milliseconds()}}
			if window > 0 {
				r.Spent = append(r.Spent, Spent{"ship", "production", "window", window.Milliseconds()})
			}
			r.Spent = append(r.Spent, Spent{"ship", "production", "task", 5000})
		}
	}
	train := Run{ID: "train", Workflow: "train", Started: millisAt(0), Spent: []Spent{{"ready", "", "approval", 8000}}}
	runs := []Run{deployRun("v1", 2*hour, spends(hour, 0)), deployRun("v2", 4*hour, spends(3*hour, hour), func(r *Run) { r.Parent = "train" }), train,
		deployRun("v3", 5*hour, spends(50*hour, 0), noTraffic), deployRun("v4", 6*hour, spends(50*hour, 0), inEnvironment("staging"))}
	out := countRuns(runs, testQuery())
	one := func(s int64) events.Span { return events.Span{Of: 1, Median: s, Slow: s, Few: true} }
	two := func(median, slow int64) events.Span { return events.Span{Of: 2, Median: median, Slow: slow, Few: true} }
	want := []events.TimeSpent{
		{Workflow: "release", State: "build", People: two(0, 0), Queue: two(1, 1), Tasks: two(60, 60)},
		{Workflow: "release", State: "approve", Environment: "production", People: two(7200, 10800), Queue: two(0, 0), Tasks: two(0, 0)},
		{Workflow: "release", State: "ship", Environment: "production", People: two(0, 0), Queue: two(1800, 3600), Tasks: two(5, 5)},
		{Workflow: "train", State: "ready", People: one(8), Queue: one(0), Tasks: one(0)},
	}
	if diff := cmp.Diff(want, out.Time); diff != "" {
		t.Errorf("by state (-want +got):\n%s", diff)
	}
	waits := []events.Wait{
		{Environment: "production", What: "approval", Kind: events.WaitPeople, Span: two(7200, 10800)},
		{Environment: "production", What: "window", Kind: events.WaitQueue, Span: one(3600)},
		{What: "approval", Kind: events.WaitPeople, Span: one(8)},
		{What: "worker", Kind: events.WaitQueue, Span: two(1, 1)},
	}
	if diff := cmp.Diff(waits, out.Waits); diff != "" {
		t.Errorf("waits (-want +got):\n%s", diff)
	}
	if out.Before != two(1800, 1800) {
		t.Errorf("before the runs: %+v", out.Before)
	}
}

func BenchmarkCountOneYear(b *testing.B) {
	var runs []Run
	for i := range 10_000 {
		runs = append(runs, deployRun(fmt.Sprint("v", i), time.Duration(i)*52*time.Minute, func(r *Run) {
			for s := range 8 {
				r.Spent = append(r.Spent, Spent{fmt.Sprint("state ", s), "production", "task", int64(i)})
			}
		}))
	}
	q := testQuery()
	q.To, q.ByWeek = baseTime.AddDate(1, 0, 0), true
	for b.Loop() {
		countRuns(runs, q)
	}
}
