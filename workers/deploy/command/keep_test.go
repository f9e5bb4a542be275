//go:build unix

package command_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func keepWorker(with map[string]any) map[string]any {
	with["keep"] = []any{"worker"}
	return with
}

// hotfix installs the worker artifact manually.
func (p pair) hotfix(content string) {
	p.write("worker.id", p.digest(content))
	p.write("worker", content)
}

// settle returns the result of a lost attempt.
func (p pair) settle(attempt string, with map[string]any) events.Result {
	with = maps.Clone(with)
	with["attempt"] = attempt
	job := p.job(with)
	job.Mode = events.ModeStatus
	return p.do(p.Context(), job)
}

func TestKeptName(t *testing.T) {
	p := newPair(t, "apply", "status")
	p.mustDo(p.with("web1", "worker1"))
	p.hotfix("fix1")
	job := p.job(keepWorker(p.with("web2", "worker1")))
	if r := p.do(t.Context(), job); r.Error != nil || strings.Count(fmt.Sprint(job.Note), "leaving worker at") != 1 {
		t.Fatalf("%+v\n%s", r.Error, job.Note)
	}
	p.wantInstalled("web2 fix1")
	if r := p.do(t.Context(), p.job(keepWorker(p.with("bad", "worker1")))); !undone(r) {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
	p.wantInstalled("web2 fix1")
	p.hotfix("fix2")
	for range 2 {
		p.mustDo(keepWorker(p.undo("web2", "web1", "worker1")))
		p.wantInstalled("web1 fix2")
	}
	p.write("worker.id", "")
	p.mustDo(keepWorker(p.with("web2", "worker1")))
	p.wantInstalled("web2 worker1")

	p.write("tool.sh", strings.Replace(pairScript, "! grep", "echo "+v2+" > worker.id; ! grep", 1)) // make the worker artifact change during the deployment
	p.mustDo(keepWorker(p.with("web3", "worker1")))
}

func TestKeptName_WithoutStatus(t *testing.T) {
	p := newPair(t, "apply")
	p.mustDo(p.with("web1", "worker1"))
	p.hotfix("worker2") // simulate a deployment by another host
	if r := p.do(t.Context(), p.job(keepWorker(p.with("bad", "worker2")))); !undone(r) {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
	p.wantInstalled("web1 worker2")
}

func TestKeptName_UndoOfANewName(t *testing.T) {
	p := newPair(t, "apply", "undo", "status")
	p.mustDo(p.with("web1", "worker1"))
	p.hotfix("fix1")
	for range 2 {
		p.mustDo(keepWorker(map[string]any{"strategy": "recreate", "undo": p.digest("web1"), "artifacts": map[string]any{"worker": p.digest("worker1")}}))
		p.wantInstalled("fix1")
	}
}

func TestKeptName_SettleOnAnotherHost(t *testing.T) {
	p := newPair(t, "apply", "status")
	p.mustDo(p.with("web1", "worker1"))
	p.stateDir = t.TempDir()
	p.restart()
	for _, worker := range []string{"worker1", "fix1"} {
		p.hotfix(worker)
		if r := p.settle("lost", keepWorker(p.with("web2", "worker1"))); !undone(r) {
			t.Errorf("nothing was applied, with %s: %s %+v", worker, r.Outcome, r.Error)
		}
	}
	if r := p.settle("lost", keepWorker(p.undo("web2", "web1", "worker1"))); r.Outcome != events.Succeeded {
		t.Errorf("the undo was applied: %s %+v", r.Outcome, r.Error)
	}
}

// canaryScript is a deployment tool that stores the live version and the canary
// version as JSON objects.
const canaryScript = `cd "$SITE"
case $PENSTOCK_ACTION in
status) echo "{\"artifacts\": $(cat live), \"beside\": $(cat beside), \"weight\": $(cat weight)}";;
apply) echo "{\"web\": \"$PENSTOCK_ARTIFACT_WEB\", \"worker\": \"$PENSTOCK_ARTIFACT_WORKER\"}" > beside;;
shift) if [ "$PENSTOCK_WEIGHT" = 100 ]; then cp beside live; echo {} > beside; echo 0 > weight; else echo "$PENSTOCK_WEIGHT" > weight; fi;;
esac
`

func TestKeptName_Canary(t *testing.T) {
	p := newPair(t, "apply", "shift", "status")
	p.write("tool.sh", canaryScript)
	p.write("beside", "{}")
	p.write("weight", "0")
	live := func(web, worker string) string {
		return fmt.Sprintf(`{"web": %q, "worker": %q}`, p.digest(web), p.digest(worker))
	}
	step := func(n, weight int) map[string]any {
		with := keepWorker(p.with("web2", "worker1"))
		with["strategy"], with["step"], with["weight"] = "canary", n, weight
		return with
	}
	p.write("live", live("web1", "fix1"))
	p.mustDo(step(1, 10))
	p.write("live", live("web1", "fix2"))
	if r := p.settle("lost", step(1, 10)); r.Outcome != events.Succeeded {
		t.Errorf("a lost worker: %s %+v", r.Outcome, r.Error)
	}
	if p.mustDo(keepWorker(p.undo("web2", "web1", "worker1"))); p.read("live") != live("web1", "fix2") || p.read("weight") != "0" {
		t.Fatalf("after the undo: %s", p.read("live"))
	}
	p.mustDo(step(1, 10))
	p.write("live", live("web1", "fix3"))
	if p.mustDo(step(2, 100)); p.read("live") != live("web2", "fix3") {
		t.Errorf("after the last step: %s", p.read("live"))
	}
}
