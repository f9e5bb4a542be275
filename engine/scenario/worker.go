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
const workerID = "worker"

// taskAttempt is a task that the simulated worker is running.
type taskAttempt struct {
	run          *aggregate
	task         *events.Task
	answer       *workflows.TaskAnswer
	ignoreCancel bool // the worker is lost or has already been told to stop
}

// startAttempt starts a task and schedules its result.
func (w *simulation) startAttempt(a *aggregate, task *events.Task) {
	answer := w.nextAnswer(a, task)
	path := a.pathPrefix + task.State
	if answer.NeverStarts {
		w.addNote(a.pathPrefix, "no worker picks up %s", path)
		return
	}
	t := &taskAttempt{run: a, task: task, answer: answer, ignoreCancel: answer.WorkerLost}
	detached := isNotificationTask(a, task)
	if w.sendInput(a, attemptInput(record.InAttemptStart, task.ID, nil)).Status != events.StatusApplied {
		return
	}
	w.attempts[task.ID] = t
	if !detached {
		w.effects = append(w.effects, Effect{Task: path, Kind: task.Kind, At: w.elapsed(), With: task.Unmask(w.secrets)})
	}
	w.scheduleResult(t)
	w.stopUnwantedAttempts(a)
}

// scheduleResult schedules the end of an attempt.
func (w *simulation) scheduleResult(t *taskAttempt) {
	task, answer, path := t.task, t.answer, t.path()
	timeout := time.Duration(task.Timeout) * time.Millisecond
	after := answer.After.D()
	switch {
	case answer.WorkerLost:
		w.addNote(t.run.pathPrefix, "the worker running %s stops responding", path)
		w.scheduleAt(w.now+task.HeartbeatTimeout, priorityWorker, func() { w.reportWorkerLost(t) })
	case timeout > 0 && (answer.TimesOut || after >= timeout):
		w.scheduleAt(w.now+timeout.Milliseconds(), priorityWorker, func() {
			w.finishAttempt(t, interruptedResult(task, events.TimedOut, events.CodeTimeout, "the task exceeded its timeout"))
		})
	case answer.TimesOut:
		w.addFailure("spec.tasks", "%s has no timeout, so it cannot time out", path)
	case answer.Fails != nil:
		f := answer.Fails
		message := f.Message
		if message == "" {
			message = f.Code
		}
		w.scheduleAt(w.now+after.Milliseconds(), priorityWorker, func() {
			w.finishAttempt(t, events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: f.Code, Message: message, Retryable: f.Retryable}})
		})
	default:
		w.scheduleAt(w.now+after.Milliseconds(), priorityWorker, func() {
			w.finishAttempt(t, events.Result{Outcome: events.Succeeded, Outputs: w.buildOutputs(t)})
		})
	}
}

// isNotificationTask reports whether a task delivers a notification, which the run
// does not wait for.
func isNotificationTask(a *aggregate, task *events.Task) bool {
	for _, t := range a.runState().Tasks {
		if t.ID == task.ID {
			return t.Detached
		}
	}
	return false
}

func attemptInput(kind, task string, r *events.Result) record.Input {
	return record.Input{ID: kind + "/" + task, Kind: kind, By: "worker:" + workerID, Attempt: &record.Attempt{Task: task, Worker: workerID, Result: r, Secrets: true}}
}

// interruptedResult returns the result of a task that did not finish. An interrupted
// deployment is reported as rolled back.
func interruptedResult(task *events.Task, outcome, code, message string) events.Result {
	r := events.Result{Outcome: outcome, Error: &events.TaskError{Code: code, Message: message}, Facts: map[string]any{}}
	if task.Kind == "deploy" {
		r.Facts["undone"] = true
	}
	return r
}

// finishAttempt sends an attempt's result to its run. The first result of a run also
// carries the scenario's authors and attestations.
func (w *simulation) finishAttempt(t *taskAttempt, r events.Result) {
	if w.attempts[t.task.ID] != t {
		return
	}
	delete(w.attempts, t.task.ID)
	if (t.task.Kind == "build" || t.task.Kind == "image") && r.Outcome == events.Succeeded {
		r.Facts = map[string]any{"commit": cmp.Or(t.task.With["commit"], r.Outputs["commit"])}
		if of := w.spec.Facts; of.Branch != "" || of.Tag != "" {
			r.Facts["branch"], r.Facts["tag"] = of.Branch, of.Tag
		}
		if signatures := w.scenarioSignatures(); signatures != nil {
			r.Facts[events.FactSignatures] = signatures
		}
	}
	if !w.factsSent[t.run] && !isNotificationTask(t.run, t.task) {
		w.factsSent[t.run] = true
		r.Facts = w.withScenarioFacts(r.Facts)
	}
	w.sendInput(t.run, attemptInput(record.InAttemptFinish, t.task.ID, &r))
}

// withScenarioFacts returns a copy of found with the scenario's authors and
// attestations added.
func (w *simulation) withScenarioFacts(found map[string]any) map[string]any {
	out := cloneOrEmpty(found)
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
func (w *simulation) reportWorkerLost(t *taskAttempt) {
	if w.attempts[t.task.ID] != t {
		return
	}
	delete(w.attempts, t.task.ID)
	w.sendInput(t.run, record.Input{ID: "lost/" + t.task.ID, Kind: record.InAttemptLost, By: "engine", Attempt: &record.Attempt{Task: t.task.ID, Worker: workerID}})
}

// stopUnwantedAttempts cancels or discards the attempts that a run no longer needs.
func (w *simulation) stopUnwantedAttempts(a *aggregate) {
	for _, id := range sortedKeys(w.attempts) {
		t := w.attempts[id]
		if t.run != a {
			continue
		}
		switch verdict := a.runState().Verdict(id, workerID); {
		case verdict == events.Cancel && !t.ignoreCancel:
			t.ignoreCancel = true // cancel only once
			w.scheduleAt(w.now, priorityWorker, func() {
				w.finishAttempt(t, interruptedResult(t.task, events.Cancelled, "cancelled", "the task was canceled"))
			})
		case verdict == events.Stale:
			delete(w.attempts, id)
		}
	}
}

// nextAnswer consumes and returns the next scripted result for a task's path.
func (w *simulation) nextAnswer(a *aggregate, task *events.Task) *workflows.TaskAnswer {
	path := a.pathPrefix + task.State
	answers := w.spec.Tasks[path]
	if len(answers) == 0 || isNotificationTask(a, task) {
		return &workflows.TaskAnswer{}
	}
	n := w.answersUsed[path]
	w.answersUsed[path]++
	for _, answer := range answers {
		if n -= max(answer.Times, 1); n < 0 {
			return answer
		}
	}
	return answers[len(answers)-1]
}

// buildOutputs returns the values from an attempt's scripted result, with
// placeholders for the omitted ones.
func (w *simulation) buildOutputs(t *taskAttempt) map[string]any {
	out := map[string]any{}
	blanked := map[string]string{} // replace secret values with "***", as real workers do
	for mask := range w.secrets {
		blanked[mask] = "***"
	}
	with := t.task.Unmask(blanked)
	kind := t.run.defs.Kinds[t.task.Kind]
	if kind != nil {
		for name, declared := range kind.Spec.Outputs {
			if typ, optional := workflows.Optional(declared); !optional {
				out[name] = placeholderValue(t.path(), name, typ, with)
			}
		}
	}
	if e := t.task.Environment; e != nil && t.task.Kind == "deploy" {
		out["url"], out["previous"] = "https://"+e.Name+".example", w.liveArtifact(e.Name)
	}
	if image, _ := with["image"].(string); image != "" && kind != nil && kind.Origin.Digest == "" { // only built-in task kinds have no definition digest
		out["digest"] = cmp.Or(t.answer.Outputs["digest"], any("sha256:"+record.Hash([]byte(image)))) // a tag always resolves to the same digest
		out["image"], out["tag"] = pinImage(image, out["digest"])
	}
	if t.task.Kind == "scan" {
		out["checked"] = true
	}
	for name, v := range t.answer.Outputs {
		out[name] = workflows.Normal(v)
	}
	if compare, _ := with["compare"].(string); compare != "" && t.task.Kind == "sample" {
		addDefaultCounts(out, compare)
	}
	if _, given := out["baseline"]; !given && t.task.Kind == "sample" {
		out["baseline"] = out["value"]
	}
	return out
}

// pinImage returns the image reference by digest, and its original tag.
func pinImage(image string, digest any) (byDigest, tag string) {
	name, _, _ := strings.Cut(image, "@")
	if i := strings.LastIndexByte(name, ':'); i > strings.LastIndexByte(name, '/') {
		name, tag = name[:i], name[i+1:]
	}
	return fmt.Sprint(name, "@", digest), tag
}

// liveArtifact returns the artifact that an environment is running, or "".
func (w *simulation) liveArtifact(name string) string {
	if e := w.environment(name); e != nil && e.Deployed != nil {
		return e.Deployed.Artifact
	}
	return ""
}

// path returns the task's path relative to the main run.
func (t *taskAttempt) path() string { return t.run.pathPrefix + t.task.State }

// placeholderValue returns a value of type t for an output or input that the
// scenario does not set.
func placeholderValue(path, name string, t workflows.Type, with map[string]any) any {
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
		return defaultStartTime.Format(time.RFC3339)
	case "list":
		return []any{}
	case "map":
		return map[string]any{}
	}
	return path + "." + name
}
