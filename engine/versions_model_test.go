package engine

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// TestVersions_Model mixes every feature that touches versions at random, and checks
// the engine after each step against a model that only sees what users did and what
// workers were told. PENSTOCK_MODEL_SEEDS sets the number of seeds.
func TestVersions_Model(t *testing.T) {
	t.Parallel()
	seeds, err := strconv.Atoi(os.Getenv("PENSTOCK_MODEL_SEEDS"))
	if err != nil {
		seeds = map[bool]int{true: 1, false: 4}[testing.Short()]
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			m := newModel(t, uint64(seed))
			for m.step = 1; m.step <= 150 && !t.Failed(); m.step++ {
				m.takeRandomAction()
				m.nextMillisecond()
				m.checkHistory()
			}
			m.verifyRecords()
			if t.Failed() {
				t.Log(strings.Join(m.trace, "\n"))
			}
		})
	}
}

var (
	modelServices     = []string{"shop", "cart"}
	modelEnvironments = []string{"shop-staging", "shop-production", "cart-staging", "cart-production"}
)

// modelDefinitions has one service with a concurrency key, an approval state and a
// canary, and one with a smoke test and an approval that its environment requires.
func modelDefinitions() (docs []string) {
	for _, service := range modelServices {
		deploy := func(state string) string { // states are named after the stage
			return strings.NewReplacer("environment: ", "environment: "+service+"-", "environments: [", "environments: ["+service+"-").Replace(state)
		}
		production := []string{"promotesFrom: " + service + "-staging", "rollback: {roles: [oncall]}"}
		workflow := workflowDoc(service, "concurrency: {key: shop, policy: supersede}",
			deploy(deployState("staging", "approve")), deploy(approveState("production", "production")), deploy(canaryState("production", "done")))
		if service == "cart" {
			production = append(production, `require: [{name: manager, expression: "approvals.exists(a, 'managers' in a.roles && a.user != run.requestedBy) || run.title.startsWith('Restart') && size(approvals) > 0"}]`)
			workflow = workflowDoc(service, "", deploy(deployState("staging", "smoke")), deploy(commandState("smoke", "staging", "production")), deploy(deployState("production", "done")))
		}
		promote := workflowDoc(service+"-promote", "", deploy(approveState("production", "production")), deploy(deployState("production", "done")))
		docs = append(docs, environmentDoc(service+"-staging"), environmentDoc(service+"-production", production...),
			strings.Replace(workflow, "/shop", "/"+service, 1), strings.Replace(promote, "/shop", "/"+service, 1))
	}
	return docs
}

// deployment is the model's record of a deploy task that a target received.
type deployment struct {
	run, kind, artifact   string
	step                  int // the test step at which the commit went live
	completed, undone, ok bool
}

type versionModel struct {
	*deployHarness
	random *rand.Rand
	step   int
	trace  []string

	newest             map[string]int  // newest commit of each service
	slowBuilds         map[string]bool // commits whose builds are slow
	breakNext          string          // the next task of this kind will fail
	startedAt          map[string]int  // the test step at which each run started
	approved           map[string]bool // IDs of the approved runs
	expedited          map[string]bool // IDs of the expedited runs
	targetEnvironment  map[string]string
	marked             map[string]bool
	succeeded          map[string]bool // digests that count as having succeeded in staging
	failedSmoke        map[string]bool
	rolledBack         map[[2]string]bool // the environment and digest of each version that was rolled back
	deployments        map[string][]*deployment
	commandEnvironment string
}

func newModel(t *testing.T, seed uint64) *versionModel {
	m := &versionModel{deployHarness: newDeployHarness(t, modelDefinitions()...), random: rand.New(rand.NewPCG(seed, 27)), newest: map[string]int{}, slowBuilds: map[string]bool{},
		startedAt: map[string]int{}, approved: map[string]bool{}, expedited: map[string]bool{}, targetEnvironment: map[string]string{}, marked: map[string]bool{},
		succeeded: map[string]bool{}, failedSmoke: map[string]bool{}, rolledBack: map[[2]string]bool{}, deployments: map[string][]*deployment{}}
	m.leaveQueued = func(t *events.Task) bool { return t.Kind == "build" && m.slowBuilds[t.With["commit"].(string)] }
	m.overrideResult = m.performTask
	return m
}

func pickRandom[T any](m *versionModel, list []T) T { return list[m.random.IntN(len(list))] }

func (m *versionModel) logf(format string, args ...any) {
	m.trace = append(m.trace, fmt.Sprintf("%3d ", m.step)+fmt.Sprintf(format, args...))
}

// activeRuns returns the runs that have not ended, oldest first.
func (m *versionModel) activeRuns() []*run.State {
	active := slices.DeleteFunc(slices.Collect(maps.Values(m.runStates())), (*run.State).Done)
	slices.SortFunc(active, func(a, b *run.State) int { return m.startedAt[a.ID] - m.startedAt[b.ID] })
	return active
}

// takeRandomAction performs one randomly chosen step of the test.
func (m *versionModel) takeRandomAction() {
	service, environment := pickRandom(m, modelServices), pickRandom(m, modelEnvironments)
	recent := fmt.Sprintf("%s/v%d", service, max(1, m.newest[service]-m.random.IntN(4)))
	m.commandEnvironment = ""
	switch n := m.random.IntN(100); {
	case n < 16:
		m.newest[service]++
		version := fmt.Sprintf("%s/v%d", service, m.newest[service])
		m.slowBuilds[m.commitOf(version)] = n < 4
		m.logf("merge %s, slow %v", version, n < 4)
		m.publishMerge(service, version, time.Time{})
	case n < 22:
		m.logf("late event for %s", recent)
		m.publishMerge(service, recent, time.Time{})
	case n < 28:
		workflow := pickRandom(m, []string{service, service + "-promote"})
		m.logf("start %s for %s", workflow, recent)
		m.startRelease(workflow, recent)
	case n < 33:
		m.logf("finish slow builds")
		clear(m.slowBuilds)
		m.runUntilIdle()
	case n < 67:
		m.approveAny()
	case n < 79:
		m.redeploy(events.VerbEnvRollback, environment, n == 78)
	case n < 83:
		m.redeploy(events.VerbEnvRestart, environment, false)
	case n < 85:
		m.logf("hold %s", environment)
		m.commandEnvironment = environment
		m.mustSucceed("ana", events.VerbEnvHold, events.HoldEnvironment{ID: m.nextRequestID(), Environment: environment}, nil)
	case n < 90:
		for _, name := range modelEnvironments {
			m.logf("unhold %s", name)
			m.tryRequest("ana", events.VerbEnvUnhold, events.HoldEnvironment{ID: m.nextRequestID(), Environment: name}, nil)
		}
	case n < 93:
		if active := m.activeRuns(); len(active) > 0 {
			id := pickRandom(m, active).ID
			m.logf("cancel %s", id)
			m.tryRequest("ana", events.VerbCancel, events.CancelRun{ID: m.nextRequestID(), Run: id}, nil)
		}
	case n < 96:
		m.toggleMark(m.digestOf(recent))
	case n < 99:
		m.breakNext = pickRandom(m, []string{"command", "deploy"})
		m.logf("the next %s fails", m.breakNext)
	default:
		m.logf("restart the engine")
		m.restartEngine()
	}
	for id := range m.runStates() {
		m.recordRunStart(id)
	}
}

// nextMillisecond waits until the engine's clock advances, so that two test steps
// have different timestamps. The engine uses timestamps to order run starts against
// deployments and to end the period of the DORA metrics.
func (m *versionModel) nextMillisecond() {
	for now := max(m.owner.Now(), m.svc.Now().UnixMilli()); min(m.owner.Now(), m.svc.Now().UnixMilli()) <= now; {
		runtime.Gosched()
	}
}

func (m *versionModel) recordRunStart(id string) {
	if m.startedAt[id] == 0 {
		m.startedAt[id] = m.step
	}
}

func (m *versionModel) approveAny() {
	waiting := slices.DeleteFunc(m.activeRuns(), func(st *run.State) bool { return st.Open == nil })
	if len(waiting) > 0 {
		id := pickRandom(m, waiting).ID
		m.logf("approve %s", id)
		m.approved[id] = true
		m.approve("li", id)
	}
}

func (m *versionModel) redeploy(verb, environment string, hold bool) {
	user := pickRandom(m, []string{"ana", "jonas"})
	live := m.liveDeployment(environment)
	var started events.Redeployment
	a := m.requestAs(m.t, user, verb, events.RollbackEnvironment{ID: m.nextRequestID(), Environment: environment, Hold: hold})
	m.decodeResult(a, &started)
	id := started.Run.ID
	m.logf("%s of %s by %s: %s %s", verb, environment, user, id, a.Reason)
	if a.Status != events.StatusApplied {
		if a.Code != events.CodeNotFound {
			m.t.Errorf("%s: %+v", verb, a)
		}
		return
	}
	m.targetEnvironment[id], m.commandEnvironment = environment, environment
	if target := started.Plan.Target.Artifact; verb == events.VerbEnvRestart {
		m.approved[id] = m.approved[live.run]
	} else if m.expedited[id] = user == "jonas"; m.rolledBack[[2]string{environment, target}] || m.marked[target] {
		m.t.Errorf("the rollback selected %s, which was rolled back or marked", m.versionByID[target])
	}
	m.runUntilIdle()
}

func (m *versionModel) toggleMark(digest string) {
	m.marked[digest] = !m.marked[digest]
	m.logf("mark %s: %v", m.versionByID[digest], m.marked[digest])
	verb := map[bool]string{true: events.VerbArtifactMark, false: events.VerbArtifactUnmark}[m.marked[digest]]
	m.mustSucceed("ana", verb, events.MarkArtifact{ID: m.nextRequestID(), Artifact: digest, Reason: "bad"}, nil)
}

// liveDeployment returns the deployment that the target of an environment runs.
func (m *versionModel) liveDeployment(environment string) *deployment {
	for _, d := range slices.Backward(m.deployments[environment]) {
		if d.completed && !d.undone {
			return d
		}
	}
	return &deployment{}
}

// performTask checks a task against the rules and applies it to the model.
func (m *versionModel) performTask(task *events.Task) *events.Result {
	if task.Environment == nil {
		return nil
	}
	m.recordRunStart(task.Run)
	environment := task.Environment.Name
	fails := m.breakNext == task.Kind && task.With["undo"] == nil && task.With["weight"] == nil
	if fails {
		m.breakNext = ""
	}
	if task.Kind == "command" {
		artifact := m.liveDeployment(environment).artifact
		m.succeeded[artifact], m.failedSmoke[artifact] = !fails, fails
		return map[bool]*events.Result{true: failedResult("exit")}[fails]
	}
	artifact := task.With["artifact"].(string)
	m.logf("    %s: %s gets %s (weight %v, undo %v, fails %v)", task.Run, environment, m.versionByID[artifact], task.With["weight"], task.With["undo"] != nil, fails)
	if named := m.targetEnvironment[task.Run]; named != "" && named != environment || task.With["undo"] != nil && m.commandEnvironment != "" && m.commandEnvironment != environment {
		m.t.Errorf("a command for %s changed %s", m.commandEnvironment+named, environment)
	}
	list := m.deployments[environment]
	if task.With["undo"] != nil {
		list[len(list)-1].undone = true
		return nil
	}
	if task.With["step"] == nil || task.With["step"] == 1.0 {
		m.checkEntry(task, environment, artifact)
		list = append(list, &deployment{run: task.Run, kind: task.Redeploy, artifact: artifact, ok: !fails})
		m.deployments[environment] = list
	}
	if fails {
		return failedResult("crashed")
	}
	if task.With["weight"] == nil || task.With["weight"] == 100.0 {
		m.markLive(environment, list[len(list)-1])
	}
	return nil
}

// checkEntry fails the test if the model does not allow the task to deploy the
// artifact to the environment.
func (m *versionModel) checkEntry(task *events.Task, environment, artifact string) {
	live, production := m.liveDeployment(environment), strings.HasSuffix(environment, "production")
	what := fmt.Sprintf("run %s deploys %s to %s", task.Run, m.versionByID[artifact], environment)
	if m.marked[artifact] && task.Redeploy != events.KindRestart {
		m.t.Errorf("%s, which is marked as bad", what)
	}
	if production && !m.approved[task.Run] && !m.expedited[task.Run] {
		m.t.Errorf("%s without approval", what)
	}
	if task.Redeploy == events.KindRestart && artifact != live.artifact {
		m.t.Errorf("%s as a restart of %s", what, m.versionByID[live.artifact])
	}
	if task.Redeploy != "" {
		return
	}
	byEvent := m.runState(task.Run).Cause != nil
	_, n := m.parseVersion(artifact)
	if _, liveN := m.parseVersion(live.artifact); n < liveN && (byEvent || live.step >= m.startedAt[task.Run]) {
		m.t.Errorf("%s over %s", what, m.versionByID[live.artifact])
	}
	if byEvent && m.rolledBack[[2]string{environment, artifact}] {
		m.t.Errorf("%s, where it was rolled back", what)
	}
	if production && !m.succeeded[artifact] {
		m.t.Errorf("%s, but it does not count as succeeded in staging", what)
	}
}

// markLive makes a deployment live in the model.
func (m *versionModel) markLive(environment string, d *deployment) {
	before, staging := m.liveDeployment(environment), strings.HasSuffix(environment, "staging")
	d.completed, d.step = true, m.step
	if before.artifact == d.artifact {
		d.step = before.step
	}
	delete(m.rolledBack, [2]string{environment, d.artifact})
	if d.kind == events.KindRollback && before.artifact != d.artifact {
		m.rolledBack[[2]string{environment, before.artifact}] = true
		m.succeeded[before.artifact] = m.succeeded[before.artifact] && !staging
	}
	if staging {
		m.failedSmoke[d.artifact] = m.failedSmoke[d.artifact] && d.kind != ""
		m.succeeded[d.artifact] = !m.failedSmoke[d.artifact]
	}
}

// checkHistory compares each environment's deployment history with the tasks that
// its target received, and compares the DORA metrics with a direct count of that
// history.
func (m *versionModel) checkHistory() {
	var metrics events.Measures
	m.mustRequest(m.t, events.VerbMeasures, events.ReadMeasures{}, &metrics)
	for _, environment := range modelEnvironments {
		var want, got []string
		for _, d := range m.deployments[environment] {
			status := "earlier"
			switch {
			case d == m.liveDeployment(environment):
				status = events.DeploymentLive
			case !d.ok:
				status = events.DeploymentFailed
			case d.undone:
				status = "undone"
			case !d.completed:
				status = events.DeploymentInProgress
			}
			want = append(want, d.run+" "+m.versionByID[d.artifact]+" "+status)
		}
		history := m.history(environment, true)
		for _, d := range slices.Backward(history) {
			status := d.Status
			switch {
			case status == events.DeploymentRolledBack && d.EndedBy == d.Run:
				status = "undone"
			case status == events.DeploymentRolledBack || status == events.DeploymentReplaced:
				status = "earlier"
			}
			got = append(got, d.Run+" "+m.versionByID[d.Artifact]+" "+status)
		}
		if !slices.Equal(got, want) {
			m.t.Errorf("the history of %s is\n%s\nwant\n%s", environment, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		i := slices.IndexFunc(metrics.Environments, func(e events.Measure) bool { return e.Environment == environment })
		deployments, failed, rework := countDORA(history)
		if e := metrics.Environments[i]; e.Deployments != deployments || e.Failed != failed || e.Rework != rework {
			m.t.Errorf("the metrics of %s have %d deployments, %d failed and %d rework, want %d, %d and %d", environment, e.Deployments, e.Failed, e.Rework, deployments, failed, rework)
		}
	}
}

// countDORA computes the DORA counts of a deployment history, as docs/dora.md
// defines them.
func countDORA(history []events.DeploymentView) (deployments, failed, rework int) {
	var served []events.DeploymentView
	for _, d := range slices.Backward(history) {
		if d.Served && d.Kind != events.KindRestart {
			served = append(served, d)
		}
	}
	downgrade := func(d events.DeploymentView) bool { return d.Order == "older" }
	firstLive := func(d events.DeploymentView) int {
		return slices.IndexFunc(served, func(e events.DeploymentView) bool { return e.Artifact == d.Artifact })
	}
	for i, d := range served {
		var next events.DeploymentView
		if i+1 < len(served) {
			next = served[i+1]
		}
		repaired := downgrade(next) && next.EndedBy != next.Run && next.Status != events.DeploymentInProgress
		rolledForward := d.Kind == events.KindRollback && next.Kind == events.KindRollback && firstLive(next) > firstLive(d)
		if d.Status == events.DeploymentFailed || d.Status == events.DeploymentRolledBack && !rolledForward || repaired {
			failed++
		}
		if d.Kind == events.KindRollback || downgrade(d) {
			rework++
		}
	}
	return len(served), failed, rework
}
