package measures

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

func withID(id string) func(*Run) { return func(r *Run) { r.Deployments[0].ID = id } }

// rollbackRun returns a run that reverts the deployment with the given ID.
func rollbackRun(artifact string, at time.Duration, reverts string, change ...func(*Run)) Run {
	r := redeployRun(artifact, at, change...)
	d := &r.Deployments[0]
	d.ID, d.Rollback, d.Reverts = "back to "+artifact, true, reverts
	return r
}

func withArtifactName(name string, others ...Artifact) func(*Run) {
	return func(r *Run) { r.Deployments[0].Name, r.Deployments[0].Others = name, others }
}

func TestCount_RollbacksAndRestarts(t *testing.T) {
	t.Parallel()
	v1, v2 := deployRun("v1", 2*hour, withID("1")), deployRun("v2", 4*hour, withID("2"))
	retried := deployRun("v1", 2*hour)
	retried.Deployments = append(retried.Deployments, redeployRun("v1", 3*hour).Deployments[0], redeployRun("v1", 4*hour).Deployments[0])
	oneHour := []time.Duration{1, hour}
	for name, c := range map[string]struct {
		runs  []Run
		want  metricsSummary
		leads int
	}{
		"rollback":                       {[]Run{v1, v2, rollbackRun("v1", 5*hour, "2")}, metricsSummary{3, 1, 1, oneHour}, 2},
		"after more than a day":          {[]Run{v1, v2, rollbackRun("v1", 54*hour, "2")}, metricsSummary{3, 1, 1, []time.Duration{1, 50 * hour}}, 2},
		"of a restart or imported entry": {[]Run{v1, v2, rollbackRun("v1", 5*hour, "other")}, metricsSummary{3, 1, 1, oneHour}, 2},
		"to a version before the period": {[]Run{v2, rollbackRun("v1", 5*hour, "2")}, metricsSummary{2, 1, 1, oneHour}, 1},
		"of the settings only":           {[]Run{v1, redeployRun("v1", 4*hour, withID("2")), rollbackRun("v1", 5*hour, "2")}, metricsSummary{3, 1, 1, oneHour}, 1},
		"that changed nothing":           {[]Run{v1, v2, rollbackRun("v1", 5*hour, "2", noTraffic)}, metricsSummary{Deployments: 2}, 2},
		"and forward again": {
			[]Run{v1, v2, rollbackRun("v1", 5*hour, "2"), rollbackRun("v2", 6*hour, "back to v1")}, metricsSummary{4, 1, 2, oneHour}, 2},
		"of a canary without traffic": {
			[]Run{v1, deployRun("v2", 4*hour, withID("2"), noTraffic), rollbackRun("v1", 5*hour, "2", withBreakGlass, asHotfix)}, metricsSummary{2, 0, 1, nil}, 1},
		"of a canary with traffic": {
			[]Run{v1, deployRun("v2", 4*hour, withID("2"), rolledBack(hour)), rollbackRun("v1", 6*hour, "2")}, metricsSummary{3, 1, 1, oneHour}, 1},
		"of one name": {[]Run{deployRun("v1", 2*hour, withArtifactName("web")), deployRun("v2", 4*hour, withArtifactName("web")), deployRun("w1", 270*time.Minute, withArtifactName("worker")),
			rollbackRun("v1", 5*hour, "other", withArtifactName("web"))}, metricsSummary{4, 1, 1, oneHour}, 3},
		"several artifacts count once": {
			[]Run{deployRun("v1", 2*hour, withArtifactName("web", Artifact{"worker", "w1", "shop.git", "of v1"}))}, metricsSummary{Deployments: 1}, 1},
		"restarts by an earlier release": {[]Run{retried}, metricsSummary{Deployments: 1}, 1},
	} {
		got := countRuns(c.runs, testQuery()).Total
		if diff := cmp.Diff(c.want, summarizeMeasure(got)); diff != "" || got.LeadTime.Of != c.leads {
			t.Errorf("%s: %d lead times, want %d (-want +got):\n%s", name, got.LeadTime.Of, c.leads, diff)
		}
	}
}

// builtAt makes a run build commit n of a linear history whose commit k was made at
// hour k. The build reports the times of the newest commits.
func builtAt(n, reported int) func(*Run) {
	id := func(k int) string { return fmt.Sprintf("%08x", k) }
	ancestry, times := events.CommitAncestry{Depth: n}, events.CommitTimes{}
	for k := n; k > 0; k-- {
		if k < n {
			ancestry.Ancestors += id(k)
		}
		if n-k < reported {
			times.Times, times.Parents = append(times.Times, millisAt(time.Duration(k)*hour)/1000), append(times.Parents, []int{n - k + 1})
		}
	}
	return func(r *Run) {
		b := &r.Builds[0]
		b.Commit, b.At = id(n)+"ffff", millisAt(time.Duration(n)*hour)
		b.Depth, b.Graph = encodeGraph(b.Commit, map[string]any{events.FactAncestry: ancestry, events.FactCommitTimes: times})
		r.Deployments[0].Commit = b.Commit
	}
}

func TestLeadTime_OnceForEachAddedCommit(t *testing.T) {
	t.Parallel()
	first := deployRun("v3", 4*hour, builtAt(3, 3)) // ancestors of the first deployed commit get no lead time
	for name, c := range map[string]struct {
		runs    []Run
		hours   []int64
		untimed int
	}{
		"batch":                  {[]Run{first, deployRun("v6", 10*hour, builtAt(6, 3))}, []int64{1, 4, 5, 6}, 0},
		"overlapping reports":    {[]Run{first, deployRun("v6", 10*hour, builtAt(6, 6))}, []int64{1, 4, 5, 6}, 0},
		"larger than the report": {[]Run{first, deployRun("v9", 10*hour, builtAt(9, 2))}, []int64{1, 1, 2}, 4},
		"promotion of several builds": {[]Run{first, deployRun("v5", 6*hour, builtAt(5, 2), inEnvironment("staging")), deployRun("v6", 7*hour, builtAt(6, 1), inEnvironment("staging")),
			redeployRun("v6", 10*hour)}, []int64{1, 4, 5, 6}, 0},
		"after a failed canary": {
			[]Run{first, deployRun("v4", 5*hour, builtAt(4, 1), rolledBack(hour)), deployRun("v5", 10*hour, builtAt(5, 2))}, []int64{1, 5, 6}, 0},
		"after a rollback": {
			[]Run{first, deployRun("v4", 6*hour, builtAt(4, 1)), rollbackRun("v3", 7*hour, ""), deployRun("v5", 10*hour, builtAt(5, 2))}, []int64{1, 2, 5}, 0},
		"two commits with one digest": {[]Run{first, deployRun("v3", 6*hour, builtAt(4, 1))}, []int64{1, 2}, 0},
		"one digest, promoted between its builds": {
			[]Run{deployRun("v3", 4*hour, builtAt(3, 3), inEnvironment("staging")), redeployRun("v3", 5*hour), deployRun("v3", 9*hour, builtAt(4, 1), inEnvironment("staging"))}, []int64{2}, 0},
	} {
		for range 2 {
			slices.Reverse(c.runs)
			var hours []int64
			for _, d := range judge(c.runs) {
				for _, lead := range d.leads {
					if d.Environment == "production" {
						hours = append(hours, lead.ms/hour.Milliseconds())
					}
				}
			}
			slices.Sort(hours)
			if total := countRuns(c.runs, testQuery()).Total; !slices.Equal(hours, c.hours) || total.LeadTime.Of != len(hours) || total.UntimedCommits != c.untimed {
				t.Errorf("%s: lead times %v and %d untimed commits, want %v and %d", name, hours, total.UntimedCommits, c.hours, c.untimed)
			}
		}
	}
}

func TestEncodeGraph_MergesAndMalformedFacts(t *testing.T) {
	t.Parallel()
	const ancestry = `"ancestry": {"ancestors": "bbbbbbbbcccccccc", "depth": 9}`
	for facts, want := range map[string]string{
		`{` + ancestry + `, "commitTimes": {"times": [30, 20], "parents": [[1, 2], [-1]]}}`:   "aaaaaaaa,30,bbbbbbbb,cccccccc bbbbbbbb,20",
		`{` + ancestry + `, "commitTimes": {"times": [30, 20, 10, 5], "parents": [[0, 99]]}}`: "aaaaaaaa,30",
		`{` + ancestry + `, "commitTimes": {"times": ["***"], "parents": [[1]]}}`:             "",
		`{"ancestry": 7}`: "",
		`{}`:              "",
	} {
		var decoded map[string]any
		if err := json.Unmarshal([]byte(facts), &decoded); err != nil {
			t.Fatal(err)
		}
		if _, got := encodeGraph("aaaaaaaa1234", decoded); got != want {
			t.Errorf("%s: got %q, want %q", facts, got, want)
		}
	}
}

func TestCount_RunCachedByAnEarlierRelease(t *testing.T) {
	t.Parallel()
	cached := fmt.Sprintf(`{"id":"r","v":9,"wf":"release","t0":%d,"b":[{"r":"shop.git","c":"c1","a":"sha256:1","t":%d}],
		"d":[{"e":"production","a":"sha256:1","r":"shop.git","c":"c1","b":%[3]d,"s":%[3]d,"l":%[3]d}]}`, millisAt(hour), millisAt(0), millisAt(2*hour))
	var r Run
	if err := json.Unmarshal([]byte(cached), &r); err != nil {
		t.Fatal(err)
	}
	if got := countRuns([]Run{r}, testQuery()).Total; got.Deployments != 1 || got.LeadTime.Median != 7200 || got.UntimedCommits != 0 {
		t.Errorf("got %+v", got)
	}
}
