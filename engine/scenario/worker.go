package scenario

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// workerID identifies the simulated process that takes all tasks.
const worker = "worker"

// taskAttempt is a task that the simulated worker is running.
type attempt struct {
	run    *actor
	task   *events.Task
	answer *workflows.TaskAnswer
	silent bool // the worker is lost or has already been told to stop
}

// startAttempt starts a task and schedules its result.
func (w *world) take(a *actor, task *events.Task) {
	answer := w.nextAnswer(a, task)
	path := a.path + task.State
	if answer.NeverStarts {
		w.note(a.path, "no worker picks up %s", path)
		return
	}
	t := &attempt{run: a, task: task, answer: answer, silent: answer.WorkerLost}
	detached := notice(a, task)
	if w.give(a, attemptInput(record.InAttemptStart, task.ID, nil)).Status != events.StatusApplied {
		return
	}
	w.attempts[task.ID] = t
	if !detached {
		w.effects = append(w.effects, Effect{Task: path, Kind: task.Kind, At: w.elapsed(), With: task.Unmask(w.secrets)})
	}
	w.work(t)
	w.supervise(a)
}

// scheduleResult schedules the end of an attempt.
func (w *world) work(t *attempt) {
	task, answer, path := t.task, t.answer, t.path()
	timeout := time.Duration(task.Timeout) * time.Millisecond
	after := answer.After.D()
	switch {
	case answer.WorkerLost:
		w.note(t.run.path, "the worker running %s stops responding", path)
		w.plan(w.now+task.HeartbeatTimeout, byWorker, func() { w.lost(t) })
	case timeout > 0 && (answer.TimesOut || after >= timeout):
		w.plan(w.now+timeout.Milliseconds(), byWorker, func() {
			w.report(t, stopped(task, events.TimedOut, events.CodeTimeout, "the task exceeded its timeout"))
		})
	case answer.TimesOut:
		w.fail("spec.tasks", "%s has no timeout, so it cannot time out", path)
	case answer.Fails != nil:
		f := answer.Fails
		message := f.Message
		if message == "" {
			message = f.Code
		}
		w.plan(w.now+after.Milliseconds(), byWorker, func() {
			w.report(t, events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: f.Code, Message: message, Retryable: f.Retryable}})
		})
	default:
		w.plan(w.now+after.Milliseconds(), byWorker, func() {
			w.report(t, events.Result{Outcome: events.Succeeded, Outputs: w.outputs(t)})
		})
	}
}

// isNotificationTask reports whether a task delivers a notification, which the run
// does not wait for.
func notice(a *actor, task *events.Task) bool {
	for _, t := range a.run().Tasks {
		if t.ID == task.ID {
			return t.Detached
		}
	}
	return false
}

func attemptInput(kind, task string, r *events.Result) record.Input {
	return record.Input{ID: kind + "/" + task, Kind: kind, By: "worker:" + worker, Attempt: &record.Attempt{Task: task, Worker: worker, Result: r, Secrets: true}}
}

// interruptedResult returns the result of a task that did not finish. An interrupted
// deployment is reported as rolled back.
func stopped(task *events.Task, outcome, code, message string) events.Result {
	r := events.Result{Outcome: outcome, Error: &events.TaskError{Code: code, Message: message}, Facts: map[string]any{}}
	if task.Kind == "deploy" {
		r.Facts["undone"] = true
	}
	return r
}

// finishAttempt sends an attempt's result to its run. The first result of a run also
// carries the scenario's authors and attestations.
func (w *world) report(t *attempt, r events.Result) {
	if w.attempts[t.task.ID] != t {
		return
	}
	delete(w.attempts, t.task.ID)
	if (t.task.Kind == "build" || t.task.Kind == "image") && r.Outcome == events.Succeeded {
		r.Facts = map[string]any{"commit": cmp.Or(t.task.With["commit"], r.Outputs["commit"])}
		if of := w.spec.Facts; of.Branch != "" || of.Tag != "" {
			r.Facts["branch"], r.Facts["tag"] = of.Branch, of.Tag
		}
	}
	if !w.told[t.run] && !notice(t.run, t.task) {
		w.told[t.run] = true
		r.Facts = w.facts(r.Facts)
	}
	w.give(t.run, attemptInput(record.InAttemptFinish, t.task.ID, &r))
}

// withScenarioFacts returns a copy of found with the scenario's authors and
// attestations added.
func (w *world) facts(found map[string]any) map[string]any {
	out := cloned(found)
	if authors := w.spec.Facts.Authors; authors != nil {
		out["authors"] = workflows.Normal(append([]string{}, authors...))
	}
	if list := w.spec.Facts.Attestations; list != nil {
		attested := []any{}
		for _, a := range list {
			attested = append(attested, workflows.Normal(a))
		}
		out["attestations"] = attested
	}
	return out
}

// reportWorkerLost tells the run that an attempt's heartbeat has timed out.
func (w *world) lost(t *attempt) {
	if w.attempts[t.task.ID] != t {
		return
	}
	delete(w.attempts, t.task.ID)
	w.give(t.run, record.Input{ID: "lost/" + t.task.ID, Kind: record.InAttemptLost, By: "engine", Attempt: &record.Attempt{Task: t.task.ID, Worker: worker}})
}

// stopUnwantedAttempts cancels or discards the attempts that a run no longer needs.
func (w *world) supervise(a *actor) {
	for _, id := range sortedKeys(w.attempts) {
		t := w.attempts[id]
		if t.run != a {
			continue
		}
		switch verdict := a.run().Verdict(id, worker); {
		case verdict == events.Cancel && !t.silent:
			t.silent = true // cancel only once
			w.plan(w.now, byWorker, func() { w.report(t, stopped(t.task, events.Cancelled, "cancelled", "the task was canceled")) })
		case verdict == events.Stale:
			delete(w.attempts, id)
		}
	}
}

// nextAnswer consumes and returns the next scripted result for a task's path.
func (w *world) nextAnswer(a *actor, task *events.Task) *workflows.TaskAnswer {
	path := a.path + task.State
	answers := w.spec.Tasks[path]
	if len(answers) == 0 || notice(a, task) {
		return &workflows.TaskAnswer{}
	}
	n := w.answers[path]
	w.answers[path]++
	for _, answer := range answers {
		if n -= max(answer.Times, 1); n < 0 {
			return answer
		}
	}
	return answers[len(answers)-1]
}

// buildOutputs returns the values from an attempt's scripted result, with
// placeholders for the omitted ones.
func (w *world) outputs(t *attempt) map[string]any {
	out := map[string]any{}
	blanked := map[string]string{} // real workers redact secrets too
	for mask := range w.secrets {
		blanked[mask] = "***"
	}
	with := t.task.Unmask(blanked)
	kind := t.run.defs.Kinds[t.task.Kind]
	if kind != nil {
		for name, declared := range kind.Spec.Outputs {
			if typ, optional := workflows.Optional(declared); !optional {
				out[name] = plausible(t.path(), name, typ, with)
			}
		}
	}
	if e := t.task.Environment; e != nil && t.task.Kind == "deploy" {
		out["url"], out["previous"] = "https://"+e.Name+".example", w.deployed(e.Name)
	}
	if image, _ := with["image"].(string); image != "" && kind != nil && kind.Origin.Digest == "" { // a built-in task kind
		out["digest"] = cmp.Or(t.answer.Outputs["digest"], any("sha256:"+record.Hash([]byte(image)))) // a tag always resolves to the same digest
		out["image"], out["tag"] = resolved(image, out["digest"])
	}
	for name, v := range t.answer.Outputs {
		out[name] = workflows.Normal(v)
	}
	if _, given := out["baseline"]; !given && t.task.Kind == "sample" {
		out["baseline"] = out["value"]
	}
	return out
}

// pinImage returns the image reference by digest, and its original tag.
func resolved(image string, digest any) (byDigest, tag string) {
	name, _, _ := strings.Cut(image, "@")
	if i := strings.LastIndexByte(name, ':'); i > strings.LastIndexByte(name, '/') {
		name, tag = name[:i], name[i+1:]
	}
	return fmt.Sprint(name, "@", digest), tag
}

// liveArtifact returns the artifact that an environment is running, or "".
func (w *world) deployed(name string) string {
	if e := w.environment(name); e != nil && e.Deployed != nil {
		return e.Deployed.Artifact
	}
	return ""
}

// path returns the task's path relative to the main run.
func (t *attempt) path() string { return t.run.path + t.task.State }

// placeholderValue returns a value of type t for an output or input that the
// scenario does not set.
func plausible(path, name string, t workflows.Type, with map[string]any) any {
	if v, ok := with[name]; ok {
		if same, err := t.Conform(v); err == nil {
			return same
		}
	}
	kind, _ := t.Split()
	switch kind {
	case "int":
		return int64(0)
	case "double":
		return 0.0
	case "bool":
		return false
	case "duration":
		return "0s"
	case "timestamp":
		return firstMonday.Format(time.RFC3339)
	case "list":
		return []any{}
	case "map":
		return map[string]any{}
	}
	return path + "." + name
}
