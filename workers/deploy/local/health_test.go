//go:build unix

package local_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

func writeEmptyFile(t *testing.T, path string) {
	t.Helper()
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestHealth_OutageKeepsInstancesServing(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	database := filepath.Join(t.TempDir(), "database")
	writeEmptyFile(t, database)
	b.target["instances"], b.target["healthInterval"], b.target["env"] = 2, "100ms", map[string]any{"GATE": database}
	url := b.mustDeploy("blue-green", "v1", "gated")
	os.Remove(database)
	var before []local.InstanceStatus
	eventually(t, "both are unhealthy and in the router", func() bool {
		before = b.status().Groups[0].Instances
		return before[0].Unhealthy && !before[0].Idle && before[1].Unhealthy && !before[1].Idle
	})
	eventually(t, "the first was restarted", func() bool { return b.status().Groups[0].Instances[0].Restarts > before[0].Restarts })
	if st := b.status(); st.Groups[0].Instances[1].Restarts != before[1].Restarts || st.Info().Healthy != 0 || st.Info().Instances != 2 {
		t.Errorf("during the outage: %+v", st.Groups)
	}
	if got := get(t, url); got != "v1" {
		t.Errorf("during the outage the router answers %q", got)
	}
	writeEmptyFile(t, database)
	eventually(t, "both are healthy again", func() bool { return b.status().Info().Healthy == 2 })
}

func TestHealth_UnhealthyCanaryIsNotPromoted(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	gate := filepath.Join(t.TempDir(), "gate")
	writeEmptyFile(t, gate)
	b.target["healthInterval"], b.target["env"] = "20ms", map[string]any{"GATE": gate}
	url := b.mustDeploy("canary", "v1", "ok")
	step := func(id string, number, weight int) events.Result {
		j := b.job("canary", "v2", "gated")
		j.ID, j.With["step"], j.With["weight"] = id, number, weight
		return b.handler.Do(t.Context(), j)
	}
	if r := step("first", 1, 50); r.Outcome != events.Succeeded {
		t.Fatal(failure(r))
	}
	os.Remove(gate)
	eventually(t, "the canary was restarted", func() bool { return b.status().Groups[1].Instances[0].Restarts > 0 })
	if got := get(t, url) + get(t, url); got != "v1v1" {
		t.Errorf("the router answers %q", got)
	}
	writeEmptyFile(t, gate)
	if r := step("last", 2, 100); r.Error == nil || r.Error.Code != "unhealthy" || !strings.Contains(r.Error.Message, "database is down") {
		t.Errorf("got %s", failure(r))
	}
}

func TestStopTimeout_LetsAnInstanceFinish(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	gate := filepath.Join(t.TempDir(), "gate")
	b.target["stopTimeout"], b.target["env"] = "50s", map[string]any{"GATE": gate}
	b.mustDeploy("recreate", "v1", "graceful")
	result := make(chan events.Result, 1)
	j := b.job("recreate", "v2", "ok")
	go func() { result <- b.handler.Do(t.Context(), j) }()
	eventually(t, "v1 is stopping", func() bool { return exists(gate + ".stopping") })
	writeEmptyFile(t, gate)
	if r := <-result; r.Outcome != events.Succeeded || !exists(gate+".finished") {
		t.Errorf("got %s; v1 finished: %v", failure(r), exists(gate+".finished"))
	}
}

func TestHealth_InvalidSettings(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	for want, target := range map[string]map[string]any{
		"workers.jobs.args is required":       {"workers": map[string]any{"jobs": map[string]any{}}},
		"is not a valid name":                 {"workers": map[string]any{"my jobs": map[string]any{"args": []any{"work"}}}},
		"between 200 and 599":                 {"healthStatus": 42},
		"only to HTTP checks":                 {"health": "tcp", "healthStatus": 200},
		"set health to a path":                {"healthCommand": []any{"true"}, "healthHeaders": map[string]any{"Host": "a"}},
		"not a valid header name":             {"healthHeaders": map[string]any{"Host:": "a"}},
		"not a valid value":                   {"healthHeaders": map[string]any{"Host": "https://a/"}},
		"secrets are not supported":           {"healthHeaders": map[string]any{"Authorization": "secret:token"}},
		"healthInterval must not be negative": {"healthInterval": "-1s"},
		"stopTimeout must not be negative":    {"stopTimeout": "-1s"},
	} {
		b.target = target
		if r := b.deploy("recreate", "v1", "ok"); r.Error == nil || r.Error.Code != "invalid_target" || !strings.Contains(r.Error.Message, want) {
			t.Errorf("got %s, want %q", failure(r), want)
		}
	}
}
