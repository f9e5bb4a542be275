package run_test

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/penstock-cd/penstock/engine/internal/testing/generate"
	"github.com/penstock-cd/penstock/engine/internal/testing/reference"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// differentialTest plays one history of a generated workflow on both the core and
// the reference implementation, which must always agree.
type differentialTest struct {
	t               *rapid.T
	fixture         *runFixture
	cat             *workflows.Catalog
	workflowYAML    string
	referenceInputs []reference.Input
	coreInputs      []record.Input
	recorded        []bool        // whether each input created a record
	retryTimes      map[int]int64 // by failed attempt: when the core retries it
	seq             int

	lastGrant int64
	deployed  map[string]*record.Deployment
	off       bool
}

// TestTheReferenceAgrees plays random histories of random definitions. After each
// input, the core and the reference must agree, a duplicate input must change
// nothing, and an unfinished run must report what it waits for. At the end, the
// records must replay to the same results. PENSTOCK_PROOF sets the number of
// definitions.
func TestTheReferenceAgrees(t *testing.T) {
	n := 150
	if s := os.Getenv("PENSTOCK_PROOF"); s != "" {
		var err error
		if n, err = strconv.Atoi(s); err != nil {
			t.Fatal(err)
		}
	}
	setRapidChecks(t, n)
	rapid.Check(t, func(t *rapid.T) {
		p := newDifferentialTest(t)
		for range rapid.IntRange(0, 60).Draw(t, "inputs") {
			p.randomAction()
		}
		p.fixture.verifyRecords()
	})
}

func newDifferentialTest(t *rapid.T) *differentialTest {
	p := &differentialTest{t: t, workflowYAML: generate.Workflow(t), retryTimes: map[int]int64{}, deployed: map[string]*record.Deployment{}}
	set, problems := parse.Files([]parse.File{{Name: "w.yaml", Content: []byte(p.workflowYAML)}})
	if parse.Failed(problems) {
		t.Fatalf("a check refuses it:\n%s\n%s", parse.Text(problems), p.workflowYAML)
	}
	p.cat = set.Catalog()
	p.fixture = newRunFixture(t, p.cat, "w")
	p.fixture.onTransition = func(_ record.Input, tr run.Transition) { p.recordRetryTimes(tr) }
	if a := p.fixture.startRun("marta", nil).Answer; a.Status != events.StatusApplied {
		t.Fatalf("start: %+v", a)
	}
	p.grantAllLocks()
	p.assertAgreement()
	return p
}

// recordRetryTimes records when the core retries failed attempts.
func (p *differentialTest) recordRetryTimes(tr run.Transition) {
	if tr.State == nil {
		return
	}
	for _, task := range tr.State.Tasks {
		if task.RetryAt == 0 {
			continue
		}
		for i, published := range slices.Backward(p.fixture.published) {
			if published.State == task.Path {
				p.retryTimes[i] = task.RetryAt
				break
			}
		}
	}
}

// applyToBoth applies an input to the core and the reference.
func (p *differentialTest) applyToBoth(in record.Input, ref reference.Input) {
	ref.At = p.fixture.clock
	p.coreInputs = append(p.coreInputs, in)
	p.referenceInputs = append(p.referenceInputs, ref)
	p.recorded = append(p.recorded, p.fixture.applyInput(in).Record)
	p.grantAllLocks()
	p.assertAgreement()
}

// grantAllLocks answers the run's messages and immediately grants every lock that it
// requests.
func (p *differentialTest) grantAllLocks() {
	for len(p.fixture.state.Outbox) > 0 {
		m := p.fixture.state.Outbox[0]
		sent := &record.Sent{ID: m.Input.ID, Status: events.StatusApplied}
		if s := m.Input.Share; s != nil {
			p.applyFlagShare(m.ID, s)
		}
		p.fixture.applyInput(record.Input{ID: m.Input.ID + "/answer", Kind: record.InSendAnswer, By: "engine", Sent: sent})
		_, _, flag := workflows.CutFlagPlace(m.ID)
		switch {
		case m.Input.Release != nil && m.Input.Release.Deployed != nil && !flag:
			p.deployed[m.ID] = m.Input.Release.Deployed
		case m.Input.Kind == record.InEnvRequest:
			p.lastGrant++
			p.fixture.applyInput(record.Input{ID: fmt.Sprint("grant", p.lastGrant), Kind: record.InGranted, By: "environment:" + m.ID,
				Granted: &record.Granted{Environment: m.ID, Grant: p.lastGrant, Deployed: p.deployed[m.ID], Off: p.flagOffReason(flag)}})
		}
	}
}

// applyFlagShare simulates how a flag in one environment handles a change of its
// rollout percentage.
func (p *differentialTest) applyFlagShare(place string, s *record.FlagShare) {
	there := record.Deployment{Run: s.Run, Artifact: "f", Share: s.Share}
	if s.Undo {
		there.Run = s.Before
	}
	if p.deployed[place] = &there; there.Run == "" {
		delete(p.deployed, place)
	}
}

// flagOffReason returns the reason that the simulated flag reports while it is
// turned off.
func (p *differentialTest) flagOffReason(flag bool) string {
	if p.off && flag {
		return "it was switched off by ana"
	}
	return ""
}

// trimReferencePath trims a path as the core does: it keeps the last steps and the
// latest visit of each state.
func trimReferencePath(path []reference.Step) (short []reference.Step) {
	latest := map[string]int{}
	for _, step := range path {
		latest[step.State] = step.Visit
		if short = append(short, step); len(short) <= 32 {
			continue
		}
		if i := slices.IndexFunc(short, func(s reference.Step) bool { return s.Visit != latest[s.State] }); i >= 0 {
			short = slices.Delete(short, i, i+1)
		}
	}
	return short
}

// assertAgreement compares the core with the reference.
func (p *differentialTest) assertAgreement() {
	s := p.fixture.state
	told := reference.Tell(p.fixture.defs.Workflow, p.cat, "marta", testStartMillis, p.referenceInputs, func(attempt int) int64 { return p.retryTimes[attempt] })
	told.Path = trimReferencePath(told.Path)
	core := &reference.Story{Done: s.Done(), Outcome: s.Outcome}
	for _, v := range s.Path {
		core.Path = append(core.Path, reference.Step{State: v.State, Visit: v.Visit, Outcome: v.Outcome})
	}
	for _, task := range p.fixture.published {
		core.Tasks = append(core.Tasks, task.State)
	}
	if !s.Done() {
		core.Next = s.NextDeadline()
		for _, r := range p.fixture.waitReasons() {
			core.Waits = append(core.Waits, r.What+" "+r.State)
		}
		slices.Sort(core.Waits)
		if len(core.Waits) == 0 {
			p.failWithHistory("the run is in %s and waits for nothing", s.At)
		}
	}
	if n := len(p.referenceInputs); n > 0 && p.referenceInputs[n-1].Kind == "timer" && core.Next > 0 && core.Next <= p.fixture.clock {
		p.failWithHistory("a timer has just come, and the run wants another one at once")
	}
	if d := cmp.Diff(told, core); d != "" {
		p.failWithHistory("they differ (-reference +core):\n%s", d)
	}
}

func (p *differentialTest) failWithHistory(format string, args ...any) {
	var log string
	for _, in := range p.referenceInputs {
		log += fmt.Sprintf("%+v\n", in)
	}
	p.t.Fatalf("%s\n%s\n%s", fmt.Sprintf(format, args...), p.workflowYAML[len(generate.Preamble):], log)
}

// randomAction performs one randomly chosen action.
func (p *differentialTest) randomAction() {
	p.seq++
	id := fmt.Sprint("c", p.seq)
	switch rapid.SampledFrom([]string{"take", "take", "take", "take", "finish", "finish", "finish", "finish", "lost", "time", "time", "decide", "decide", "event",
		"cancel", "pause", "again", "switch"}).Draw(p.t, "what") {
	case "take":
		p.startRecentAttempt()
	case "finish":
		p.finishRandomAttempt()
	case "lost":
		if i, worker := p.pickRunningAttempt(); worker != "" && rapid.IntRange(0, 2).Draw(p.t, "really") == 0 {
			p.applyToBoth(attemptInput(record.InAttemptLost, p.fixture.published[i].ID, worker, nil), reference.Input{Kind: "lost", Task: i})
		}
	case "time":
		p.advanceTime()
	case "decide":
		p.sendRandomDecision(id)
	case "event":
		p.sendRandomEvent(id)
	case "cancel":
		if rapid.IntRange(0, 7).Draw(p.t, "really") == 0 {
			who := rapid.SampledFrom(generate.People).Draw(p.t, "who")
			p.applyToBoth(record.Input{ID: id, Kind: record.InCancel, By: who, Cancel: &events.CancelRun{ID: id, Run: p.fixture.id}}, reference.Input{Kind: "cancel", By: who})
		}
	case "pause":
		p.togglePause(id)
	case "again":
		p.resendOldInput()
	case "switch":
		p.off = !p.off
		kind := map[bool]string{true: record.InFlagOff, false: record.InFlagOn}[p.off]
		p.coreInputs, p.recorded = append(p.coreInputs, record.Input{Kind: kind}), append(p.recorded, false)
		for place := range p.fixture.state.Grants {
			if _, _, flag := workflows.CutFlagPlace(place); flag {
				p.fixture.applyInput(record.Input{ID: id, Kind: record.InEnvState, By: "environment:" + place,
					EnvState: &record.EnvState{Environment: place, N: int64(p.seq), Open: true, Off: p.flagOffReason(true)}})
				p.grantAllLocks()
			}
		}
		p.referenceInputs = append(p.referenceInputs, reference.Input{Kind: strings.TrimPrefix(kind, "flag."), At: p.fixture.clock})
		p.assertAgreement()
	}
}

// togglePause resumes a paused run, and sometimes pauses a running one.
func (p *differentialTest) togglePause(id string) {
	who := rapid.SampledFrom(generate.People).Draw(p.t, "who")
	in, ref := record.Input{ID: id, Kind: record.InPause, By: who, Pause: &events.PauseRun{ID: id, Run: p.fixture.id}}, reference.Input{Kind: "pause", By: who}
	if p.fixture.state.Paused != nil {
		in.Kind, ref.Kind = record.InResume, "resume"
	} else if rapid.IntRange(0, 2).Draw(p.t, "really") > 0 {
		return
	}
	p.applyToBoth(in, ref)
}

func (p *differentialTest) randomWorker() string {
	return rapid.SampledFrom([]string{"w1", "w1", "w1", "w2"}).Draw(p.t, "worker")
}

// startRecentAttempt makes a worker start one of the latest attempts.
func (p *differentialTest) startRecentAttempt() {
	n := len(p.fixture.published)
	if n == 0 {
		return
	}
	i := max(0, n-1-rapid.SampledFrom([]int{0, 0, 0, 1, 1, 2, 3}).Draw(p.t, "which"))
	worker := p.randomWorker()
	p.applyToBoth(attemptInput(record.InAttemptStart, p.fixture.published[i].ID, worker, nil), reference.Input{Kind: "take", Task: i, By: worker})
}

// pickRunningAttempt picks an attempt that a worker holds.
func (p *differentialTest) pickRunningAttempt() (i int, worker string) {
	held := p.fixture.state.Running()
	var list []int
	for i, task := range p.fixture.published {
		if held[task.ID] != "" {
			list = append(list, i)
		}
	}
	if len(list) == 0 {
		return 0, ""
	}
	i = rapid.SampledFrom(list).Draw(p.t, "running")
	return i, held[p.fixture.published[i].ID]
}

func (p *differentialTest) finishRandomAttempt() {
	i, worker := p.pickRunningAttempt()
	if worker == "" || rapid.IntRange(0, 9).Draw(p.t, "somebody else") == 0 {
		if len(p.fixture.published) == 0 {
			return
		}
		i, worker = len(p.fixture.published)-1, p.randomWorker()
	}
	in := reference.Input{Kind: "finish", Task: i, By: worker, Outcome: rapid.SampledFrom([]string{events.Succeeded, events.Succeeded, events.Succeeded,
		events.Failed, events.Failed, events.TimedOut, events.Cancelled, events.Inconclusive}).Draw(p.t, "outcome")}
	r := events.Result{Outcome: in.Outcome, Facts: map[string]any{}}
	if in.Outcome == events.Succeeded {
		in.Outputs = map[string]any{"n": int64(rapid.IntRange(0, 3).Draw(p.t, "n"))}
		r.Outputs = in.Outputs
		if task := p.fixture.published[i]; task.Kind == "deploy" {
			r.Outputs = map[string]any{"url": "http://x", "artifact": task.With["artifact"], "previous": "", "instances": 1, "durationMs": 1}
			if before := p.deployed[task.Environment.Name]; before != nil {
				r.Outputs["previous"] = before.Artifact
			}
			in.Outputs["first"] = r.Outputs["previous"] == ""
		}
		if p.fixture.published[i].Kind == "sample" {
			r.Outputs = map[string]any{"value": float64(in.Outputs["n"].(int64))}
		}
	} else {
		in.Code, in.Retryable = rapid.SampledFrom([]string{"broken", "again", "worker_stopped", "worker_panic"}).Draw(p.t, "code"), rapid.Bool().Draw(p.t, "retryable")
		r.Error = &events.TaskError{Code: in.Code, Message: "it broke", Retryable: in.Retryable}
		if in.Undone = rapid.IntRange(0, 3).Draw(p.t, "undone") == 0; in.Undone {
			r.Facts["undone"] = true
		}
	}
	p.applyToBoth(attemptInput(record.InAttemptFinish, p.fixture.published[i].ID, worker, &r), in)
}

// advanceTime advances the clock, at most to the next deadline.
func (p *differentialTest) advanceTime() {
	next := p.fixture.state.NextDeadline()
	d := rapid.SampledFrom([]int64{1, 1_000, 60_000, 300_000}).Draw(p.t, "time")
	if next > 0 && (rapid.Bool().Draw(p.t, "to the deadline") || p.fixture.clock+d > next) {
		d = next - p.fixture.clock
	}
	p.fixture.clock += d
	p.applyToBoth(record.Input{ID: "timer", Kind: record.InTimer, By: "engine"}, reference.Input{Kind: "timer"})
}

func (p *differentialTest) sendRandomDecision(id string) {
	who := rapid.SampledFrom(generate.People).Draw(p.t, "who")
	decision := rapid.SampledFrom([]string{events.Approve, events.Approve, events.Approve, events.Reject}).Draw(p.t, "decision")
	ref := reference.Input{Kind: "approve", By: who}
	if decision == events.Reject {
		ref.Kind = "reject"
	}
	p.applyToBoth(record.Input{ID: id, Kind: record.InDecide, By: who, Decide: &events.Decide{ID: id, Run: p.fixture.id, Content: p.fixture.openApprovalContent(), Decision: decision}}, ref)
}

func (p *differentialTest) sendRandomEvent(id string) {
	typ := rapid.SampledFrom([]string{generate.EventGo, generate.EventGo, generate.EventStop}).Draw(p.t, "type")
	data := map[string]any{"k": rapid.IntRange(0, 3).Draw(p.t, "k")}
	if rapid.IntRange(0, 5).Draw(p.t, "without k") == 0 {
		data = map[string]any{}
	}
	ev, _ := json.Marshal(map[string]any{"specversion": "1.0", "id": id, "source": "/x", "type": typ, "data": data})
	p.applyToBoth(record.Input{ID: id, Kind: record.InSignal, By: "event:x", Signal: &record.Signal{Cause: events.Cause{ID: id, Source: "/x", Type: typ}, Event: ev}},
		reference.Input{Kind: "event", Type: typ, Data: data})
}

// resendOldInput repeats an earlier input, which must change nothing.
func (p *differentialTest) resendOldInput() {
	if len(p.coreInputs) == 0 {
		return
	}
	i := len(p.coreInputs) - 1 - rapid.IntRange(0, min(len(p.coreInputs)-1, 8)).Draw(p.t, "which")
	in := p.coreInputs[i]
	switch {
	case in.Kind == record.InTimer, in.Kind == record.InFlagOff, in.Kind == record.InFlagOn: // these inputs are not deduplicated
	case p.fixture.clock-p.referenceInputs[i].At > 600_000: // the deduplication window may have passed
	case in.Kind == record.InAttemptFinish, !p.recorded[i]: // an input that came too early may be valid now
		p.applyToBoth(in, p.referenceInputs[i])
	default:
		p.fixture.applyInput(in)
		p.grantAllLocks()
		p.assertAgreement()
	}
}
