//go:build unix

package command_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

var v1, v2 = "shop@sha256:" + strings.Repeat("1", 64), "shop@sha256:" + strings.Repeat("2", 64)

func deployInputs(artifact string) map[string]any {
	return map[string]any{"artifact": artifact, "strategy": "recreate"}
}

func step(artifact string, number, weight int) map[string]any {
	return map[string]any{"artifact": artifact, "strategy": "canary", "step": number, "weight": weight}
}

func undo(artifact, previous string) map[string]any {
	return map[string]any{"artifact": previous, "undo": artifact, "strategy": "canary"}
}

func undone(r events.Result) bool { return r.Facts[deploy.FactUndone] == true }

// The outcome must match the state of the target, whichever command fails, before or
// after taking effect, including during the rollback.
func TestOutcomeMatchesStateOnFailure(t *testing.T) {
	t.Parallel()
	split := []string{"apply", "shift", "status"}
	for name, c := range map[string]struct {
		commands []string
		before   []map[string]any
		with     map[string]any
	}{
		"replace":             {[]string{"apply", "status"}, []map[string]any{deployInputs(v1)}, deployInputs(v2)},
		"replace, told by no": {[]string{"apply"}, []map[string]any{deployInputs(v1)}, deployInputs(v2)},
		"roll back":           {[]string{"apply", "undo", "status"}, []map[string]any{deployInputs(v1), deployInputs(v2)}, undo(v2, v1)},
		"remove":              {[]string{"apply", "undo", "status"}, []map[string]any{deployInputs(v1)}, undo(v1, "")},
		"first step":          {split, []map[string]any{deployInputs(v1)}, step(v2, 1, 10)},
		"more traffic":        {split, []map[string]any{deployInputs(v1), step(v2, 1, 10)}, step(v2, 2, 60)},
		"all traffic":         {split, []map[string]any{deployInputs(v1), step(v2, 1, 10)}, step(v2, 2, 100)},
		"canary back":         {split, []map[string]any{deployInputs(v1), step(v2, 1, 10)}, undo(v2, v1)},
		"over a canary":       {split, []map[string]any{deployInputs(v1), step(v2, 1, 10)}, deployInputs(v1)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// try runs the task with the given calls of the tool failing. It returns the result,
			// the traffic before and after the task, and the number of calls.
			try := func(broken string, late bool) (r events.Result, before, after string, calls int) {
				s := newSite(t, c.commands...)
				for _, with := range c.before {
					s.mustDo(with)
				}
				before = s.traffic()
				os.Remove(filepath.Join(s.dir, "calls"))
				s.set("BROKEN", broken)
				if late {
					s.set("LATE", "yes")
				}
				r = s.do(t.Context(), s.job(c.with))
				text, _ := os.ReadFile(filepath.Join(s.dir, "calls"))
				calls, _ = strconv.Atoi(strings.TrimSpace(string(text)))
				return r, before, s.traffic(), calls
			}
			good, before, want, calls := try("", false)
			if good.Outcome != events.Succeeded || before == want || calls == 0 {
				t.Fatalf("%s %+v: from %q to %q", good.Outcome, good.Error, before, want)
			}
			for one := range calls {
				for broken, late := range map[string]bool{fmt.Sprint(one): false, fmt.Sprint(one, " "): true, fmt.Sprint(one, one+1): true} {
					r, before, after, _ := try(broken, late)
					switch {
					case r.Outcome == events.Failed && undone(r) && after == before:
					case r.Outcome == events.Inconclusive && broken == fmt.Sprint(one, one+1):
					default:
						t.Errorf("calls %s break, late %v: %s, undone %v, %+v\nbefore %q, after %q", broken, late, r.Outcome, undone(r), r.Error, before, after)
					}
				}
			}
		})
	}
}

func TestCommandReceivesTask(t *testing.T) {
	t.Parallel()
	s := newSite(t, "apply")
	s.target["apply"] = []any{"sh", "-c", `cat > "$SITE/stdin"; env > "$SITE/env"; cat "$PENSTOCK_FILE" > "$SITE/file"; echo '{"url": "http://here", "instances": 3}'`}
	artifact, _, err := s.artifacts.Put(t.Context(), "shop", strings.NewReader("the program"))
	if err != nil {
		t.Fatal(err)
	}
	with := deployInputs(artifact)
	with["instances"], with["env"] = 2, map[string]any{"COLOUR": "green", "PENSTOCK_ARTIFACT": "forged"}
	r := s.mustDo(with)
	delete(r.Outputs, "durationMs")
	if d := cmp.Diff(r.Outputs, map[string]any{"artifact": artifact, "previous": "", "url": "http://here", "instances": 3}); d != "" {
		t.Error(d)
	}
	text := func(name string) string {
		p, err := os.ReadFile(filepath.Join(s.dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(p)
	}
	if text("file") != "the program" {
		t.Errorf("the file has %q", text("file"))
	}
	for _, want := range []string{"PENSTOCK_ACTION=apply", "PENSTOCK_ARTIFACT=" + artifact, "PENSTOCK_PREVIOUS=", "PENSTOCK_ENVIRONMENT=shop", "PENSTOCK_FENCE=1.1",
		"PENSTOCK_STRATEGY=recreate", "PENSTOCK_INSTANCES=2", "PENSTOCK_CONFIG_REGION=eu", "PENSTOCK_TASK=" + s.id + "-1", "PENSTOCK_ATTEMPT=" + filepath.Join(s.stateDir, "acme", "shop", s.id+"-1"), "PENSTOCK_RUN=run-1", "COLOUR=green"} {
		if !strings.Contains("\n"+text("env"), "\n"+want+"\n") {
			t.Errorf("no variable %s in\n%s", want, text("env"))
		}
	}
	var got struct {
		Action, Artifact, Environment string
		Fence                         events.Fence
		Settings                      deploy.Settings
		Config                        map[string]any
	}
	if err := json.Unmarshal([]byte(text("stdin")), &got); err != nil || got.Action != "apply" || got.Artifact != artifact || got.Environment != "shop" ||
		got.Fence.Grant != 1 || got.Settings.Instances != 2 || got.Config["region"] != "eu" {
		t.Errorf("%v %+v", err, got)
	}
}

func TestCancelStopsToolAndRollsBack(t *testing.T) {
	t.Parallel()
	s := newSite(t, "apply", "status")
	s.mustDo(deployInputs(v1))
	tool := s.target["apply"].([]any)[1].(string)
	s.target["apply"] = []any{"sh", "-c", `sh '` + tool + `'; case $PENSTOCK_ARTIFACT in *` + v2[10:] + `) sleep 1000 & echo $! > "$SITE/child"; echo begun; wait;; esac`}
	ctx, cancel := context.WithCancelCause(t.Context())
	job := s.job(deployInputs(v2))
	job.Stdout = writerFunc(func(p []byte) {
		if strings.Contains(string(p), "begun") {
			cancel(workers.ErrCancelled)
		}
	})
	r := s.do(ctx, job)
	if r.Outcome != events.Cancelled || !undone(r) || s.traffic() != v1+" 100" {
		t.Errorf("%s %+v, traffic %q", r.Outcome, r.Error, s.traffic())
	}
	text, _ := os.ReadFile(filepath.Join(s.dir, "child"))
	if _, err := os.Stat("/proc/" + strings.TrimSpace(string(text)) + "/fd/0"); len(text) == 0 || err == nil {
		t.Errorf("the child %s of the tool lives", text)
	}
}

type writerFunc func([]byte)

func (w writerFunc) Write(p []byte) (int, error) { w(p); return len(p), nil }

func TestStaleFenceIsRejected(t *testing.T) {
	t.Parallel()
	s := newSite(t, "apply")
	late := s.job(deployInputs(v1))
	s.mustDo(deployInputs(v2))
	s.restart()
	if r := s.do(t.Context(), late); r.Outcome != events.Failed || r.Error.Code != "stale_fence" || !undone(r) || s.traffic() != v2+" 100" {
		t.Errorf("%s %+v, traffic %q", r.Outcome, r.Error, s.traffic())
	}
}

// settleLost returns the result that the engine gets after a task's worker is lost.
func (s *site) settleLost(job *workers.Job) events.Result {
	s.restart()
	ask := *job
	ask.Dir, ask.ID, ask.Mode = s.TempDir(), job.ID+"-status", events.ModeStatus
	ask.Fence.Version++
	ask.With = maps.Clone(job.With)
	ask.With["attempt"] = job.ID
	return s.do(s.Context(), &ask)
}

func TestSettle_UsesStatus(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		status  bool
		there   string // what the lost attempt left deployed
		with    map[string]any
		outcome string
		undone  bool
	}{
		{"it was done", true, v2 + " 100", deployInputs(v2), events.Succeeded, false},
		{"it was not begun", true, v1 + " 100", deployInputs(v2), events.Failed, true},
		{"something else is there", true, v1 + " 50\n" + v2 + " 50", deployInputs(v2), events.Inconclusive, false},
		{"a step was done", true, v1 + " 90\n" + v2 + " 10", step(v2, 1, 10), events.Succeeded, false},
		{"a step got no traffic", true, v1 + " 100\n" + v2 + " 0", step(v2, 1, 10), events.Failed, true},
		{"nobody can tell", false, v2 + " 100", deployInputs(v2), events.Inconclusive, false},
	} {
		for _, where := range []string{"on this host", "on another one"} {
			t.Run(c.name+" "+where, func(t *testing.T) {
				t.Parallel()
				commands := []string{"apply", "shift"}
				if c.status {
					commands = append(commands, "status")
				}
				s := newSite(t, commands...)
				s.mustDo(deployInputs(v1))
				job := s.job(c.with)
				if where == "on this host" {
					want := map[string]any{"artifact": v2}
					if c.with["step"] != nil {
						want = map[string]any{"artifact": v1, "beside": v2, "weight": 10}
					}
					s.recordUnfinished(job, want)
				}
				if err := os.WriteFile(filepath.Join(s.dir, "traffic"), []byte(c.there+"\n"), 0o600); err != nil {
					t.Fatal(err)
				}
				r := s.settleLost(job)
				if r.Outcome != c.outcome || undone(r) != c.undone || r.Outcome == events.Succeeded && r.Outputs["previous"] != v1 {
					t.Errorf("%s, undone %v, %v %+v", r.Outcome, undone(r), r.Outputs, r.Error)
				}
				if r := s.do(t.Context(), job); r.Outcome != c.outcome && (r.Error == nil || r.Error.Code != "stale_fence") {
					t.Errorf("the lost worker comes late: %s %+v", r.Outcome, r.Error)
				}
				if strings.TrimSpace(c.there) != s.traffic() {
					t.Errorf("the traffic changed to %q", s.traffic())
				}
			})
		}
	}
}

func TestOrphanedProcessesAreKilled(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat("/proc/self/environ"); err != nil {
		t.Skip("needs Linux")
	}
	s := newSite(t, "apply", "status")
	s.mustDo(deployInputs(v1))
	job := s.job(deployInputs(v2))
	tool := exec.Command("sleep", "1000")
	tool.Env = []string{"PENSTOCK_ATTEMPT=" + filepath.Join(s.stateDir, "acme", "shop", job.ID)}
	if err := tool.Start(); err != nil {
		t.Fatal(err)
	}
	s.recordUnfinished(job, map[string]any{"artifact": v2})
	if r := s.settleLost(job); r.Outcome != events.Failed || !undone(r) {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
	if err := tool.Wait(); err == nil || tool.ProcessState.Exited() {
		t.Errorf("the tool ended by itself: %v", err)
	}
}

// recordUnfinished saves an attempt as if its worker had been killed.
func (s *site) recordUnfinished(job *workers.Job, want map[string]any) {
	s.Helper()
	text, err := json.Marshal(map[string]any{"fence": job.Fence, "attempts": []any{map[string]any{"id": job.ID, "was": map[string]any{"artifact": v1}, "want": want}}})
	if err == nil {
		err = os.WriteFile(filepath.Join(s.stateDir, "acme", "shop.json"), text, 0o600)
	}
	if err != nil {
		s.Fatal(err)
	}
}

func TestTargets_ReportsRunningArtifact(t *testing.T) {
	t.Parallel()
	s := newSite(t, "apply", "status")
	sees := func() (list []events.TargetInfo) {
		s.restart() // the environment is still tracked after a restart
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		go s.driver.Guard(ctx)
		for list = s.driver.Targets(); list == nil && ctx.Err() == nil; list = s.driver.Targets() {
			time.Sleep(10 * time.Millisecond)
		}
		return list
	}
	s.mustDo(deployInputs(v1))
	want := []events.TargetInfo{{Environment: "shop", Run: "run-1", Artifact: v1, Instances: 1, Healthy: 1}}
	if d := cmp.Diff(want, sees()); d != "" {
		t.Error(d)
	}
	if err := os.WriteFile(filepath.Join(s.dir, "traffic"), []byte(v2+" 100\n"), 0o600); err != nil { // simulate a manual change to the environment
		t.Fatal(err)
	}
	want[0].Artifact = v2
	if d := cmp.Diff(want, sees()); d != "" {
		t.Error(d)
	}
}

func TestTargets_EmptyWithoutStatus(t *testing.T) {
	t.Parallel()
	s := newSite(t, "apply")
	s.mustDo(deployInputs(v1))
	if files, _ := filepath.Glob(filepath.Join(s.stateDir, ".live", "*", "*")); len(files) > 0 {
		t.Errorf("the worker will look there: %q", files)
	}
}

func TestUnknownPreviousVersionIsNotGuessed(t *testing.T) {
	t.Parallel()
	s := newSite(t, "apply", "undo")
	s.set("BROKEN", "0")
	if r := s.do(t.Context(), s.job(deployInputs(v1))); r.Outcome != events.Inconclusive || !strings.Contains(r.Error.Message, "the previous version is unknown") {
		t.Errorf("the first deployment fails: %s %+v", r.Outcome, r.Error)
	}
	s.mustDo(deployInputs(v1))
	if r := s.do(t.Context(), s.job(undo(v1, ""))); r.Outcome != events.Failed || r.Error.Code != deploy.CodeNotOurs || s.traffic() == "" {
		t.Errorf("a rollback to what nobody knows: %s %+v", r.Outcome, r.Error)
	}
	s.mustDo(map[string]any{"artifact": v1, "strategy": "recreate", "action": deploy.ActionRemove}) // a removal that a user explicitly requests still succeeds
	if s.traffic() != "" {
		t.Errorf("%s is left", s.traffic())
	}
}

func TestToolReportsNoChange(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.target["apply"] = []any{"sh", "-c", `echo the plan is stale >&2; echo '{"changed": false}'; exit 1`}
	if r := s.do(t.Context(), s.job(deployInputs(v1))); r.Outcome != events.Failed || r.Error.Code != "exit_1" || !undone(r) || !strings.Contains(r.Error.Message, "stale") {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
}

func TestCommandsRunInACheckout(t *testing.T) {
	t.Parallel()
	repo := workertest.NewRepo(t)
	commit := repo.Commit("deploy", map[string]string{"deploy.sh": "cat region > \"$SITE/region\"\n", "region": "eu-north"})
	s := newSite(t)
	s.target["apply"], s.target["repository"], s.target["commit"] = []any{"sh", "deploy.sh"}, repo.Dir, commit
	s.mustDo(deployInputs(v1))
	if text, _ := os.ReadFile(filepath.Join(s.dir, "region")); string(text) != "eu-north" {
		t.Errorf("got %q", text)
	}
}

func TestInvalidSettingsAreRejected(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(target, with map[string]any){
		"apply is required":                   func(target, _ map[string]any) { delete(target, "apply") },
		"a canary requires the shift command": func(_, with map[string]any) { with["strategy"] = "canary" },
		"unknown field \"aply\"":              func(target, _ map[string]any) { target["aply"] = []any{"x"} },
		"repository and commit must be":       func(target, _ map[string]any) { target["commit"] = "main" },
		"requires an undo command":            func(_, with map[string]any) { with["action"] = "remove" },
		"deploy-tool is not installed":        func(target, _ map[string]any) { target["apply"] = []any{"deploy-tool"} },
		"status must print":                   func(target, _ map[string]any) { target["status"] = []any{"true"} },
	} {
		s := newSite(t, "apply")
		with := deployInputs(v1)
		change(s.target, with)
		if r := s.do(t.Context(), s.job(with)); r.Outcome != events.Failed || !strings.Contains(r.Error.Message, want) || !undone(r) || s.traffic() != "" {
			t.Errorf("%s: %s %+v", want, r.Outcome, r.Error)
		}
	}
}
