// Package env holds the other aggregates beside the run, as pure as it: the
// environment with its lock, and the incoming event with what it started.
//
// An environment is given to one run at a time, in the order in which runs
// asked, each time with a number that only grows: the fence that targets
// compare. A grant that its run does not take goes to the next. What a run
// says it deployed is remembered. A run that ended without knowing what it
// left there keeps the lock until a person frees it; the run is told.
//
// It grants nothing while its windows are closed or a person holds it, except
// to a run for which the glass was broken. Runs that want to know are told
// whether it is open, and again whenever that changes. It remembers which
// artifacts succeeded in it, and answers who asks.
//
// An environment owns the history of its deployments, which the run that holds
// the lock reports. Rollbacks and restarts overtake the queue.
//
// An event is recorded once, by source and id, with the definitions that were
// looked at, the runs that it starts, or why it starts none.
package env

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Transition is what a step decided; see run.Transition. State is *Environment
// or *Event.
type Transition struct {
	Record    bool
	Answer    record.Answer
	Decisions []record.Decision
	Events    []record.Emitted
	State     any
}

// Environment is the state of an environment.
type Environment struct {
	Name string `json:"name"`
	Now  int64  `json:"t"`
	Line
	Deployed *record.Deployment `json:"deployed,omitempty"`
	Seen     []Seen             `json:"seen,omitempty"` // people's commands, while they could be repeated

	Holds     []Hold         `json:"holds,omitempty"`     // what keeps everything out, oldest first
	Lookers   []Looker       `json:"lookers,omitempty"`   // runs that want to know whether it is open
	Succeeded []Success      `json:"succeeded,omitempty"` // artifacts that succeeded here, newest first
	Asked     []record.Proof `json:"asked,omitempty"`     // what runs want to know to have succeeded here, and has not yet
	NextAt    int64          `json:"next,omitempty"`      // when it wants a timer input, in milliseconds
	Flag      *Flag          `json:"flag,omitempty"`      // of the place of a flag: what users get

	History  *History  `json:"history,omitempty"`  // nil for a flag, and in records of data format 1; see Versions
	Watchers []Watcher `json:"watchers,omitempty"` // oldest first
	Received []string  `json:"received,omitempty"` // IDs of the latest reports and watch requests

	spec   *workflows.Environment // its active definition; nil if there is none
	clock  int64                  // of the input; see onWall
	called string                 // its present name, for people
	inFile int                    // of the place of a flag: what its file gives users where no run has
}

// onWall is the time on the wall, by which windows and holds go. Now may be
// ahead of it, since Now never goes back.
func (e *Environment) onWall() int64 { return cmp.Or(e.clock, e.Now) }

// Seen is a command of a person that was answered.
type Seen struct {
	ID     string        `json:"id"`
	By     string        `json:"by"`
	Until  int64         `json:"until"`
	Answer record.Answer `json:"a"`
}

// remember is how long a person's command is known again, in milliseconds;
// none is valid longer.
const remember = 15 * 60 * 1000

// Those that are remembered stand in every record of the environment, so there
// are bounds: for all of them, and for those of one person, who must not shut
// out the others.
const maxSeen, maxSeenOf = 400, 100

// crowded says why no more commands are taken of a person, or "".
func (e *Environment) crowded(cat *workflows.Catalog, by string) string {
	theirs := 0
	for _, s := range e.Seen {
		if s.By == by || cat.Person(s.By) == cat.Person(by) {
			theirs++
		}
	}
	if theirs < maxSeenOf && len(e.Seen) < maxSeen {
		return ""
	}
	return fmt.Sprintf("too many requests: environment %s received %d commands within %d minutes, %d of them from %s; try again later",
		e.called, len(e.Seen), remember/60_000, theirs, by)
}

// maxReceived is how many messages are recognized when a run resends them after a crash.
const maxReceived = 16

// isRepeat reports whether a run's message was already recorded, and remembers it otherwise.
func (e *Environment) isRepeat(in record.Input) bool {
	if in.ID != "" && slices.Contains(e.Received, in.ID) {
		return true
	}
	e.Received = append(slices.Clone(e.Received[max(0, len(e.Received)-maxReceived+1):]), in.ID)
	return false
}

// LoadEnvironment reads a state from a record.
func LoadEnvironment(p []byte) (*Environment, error) {
	var e Environment
	return &e, json.Unmarshal(p, &e)
}

// StepEnvironment decides what an input does to an environment; prev is nil
// for one that nobody has asked for yet. name is its name.
func StepEnvironment(cat *workflows.Catalog, name string, prev *Environment, v int64, in record.Input, now int64) Transition {
	e := &Environment{Name: name}
	if prev != nil {
		e = new(*prev)
		e.Line = prev.Line.copied()
		e.Holds, e.Lookers, e.Asked = slices.Clone(prev.Holds), slices.Clone(prev.Lookers), slices.Clone(prev.Asked)
		e.Watchers = slices.Clone(prev.Watchers)
	}
	e.spec = cat.Environment(name)
	if _, _, flag := workflows.CutFlagPlace(name); !flag {
		e.History = e.Versions(e.spec).clone()
	}
	e.Now, e.clock, e.called, e.inFile = max(now, e.Now), in.Clock, cat.Called(name), shareOfFile(cat, name)
	e.Seen = slices.DeleteFunc(slices.Clone(e.Seen), func(s Seen) bool { return s.Until < e.Now })
	t := &Transition{Record: true, Answer: record.Answer{Status: events.StatusApplied}, State: e}
	skip := func(status, code, reason string) {
		*t = Transition{Answer: record.Answer{Status: status, Code: code, Reason: reason}, State: prev}
	}
	if !in.Complete() {
		skip(events.StatusError, events.CodeInvalid, fmt.Sprintf("incomplete %q request", in.Kind))
		return *t
	}
	switch in.Kind {
	case record.InEnvRequest:
		if !e.request(in.Request) {
			skip(events.StatusAlready, "", "")
		}
	case record.InEnvRelease:
		if !e.release(in.Release) {
			skip(events.StatusStale, "", "the run does not hold this environment's lock")
		}
	case record.InEnvReport:
		if e.isRepeat(in) {
			skip(events.StatusAlready, "", "")
		} else if !e.applyReport(in.Report) {
			skip(events.StatusStale, "", "the run does not hold this environment's lock")
		}
	case record.InEnvWatch:
		if e.isRepeat(in) {
			skip(events.StatusAlready, "", "")
		} else {
			e.addWatcher(in.Watch)
		}
	case record.InEnvResumed:
		// Targets reject a grant below the highest that they have seen, which may be among the
		// lost records. Seconds since 1970 are above it, also after a second restore.
		e.Last = max(e.Last, e.Now/1000)
	case record.InFlagShare:
		if status, reason := e.share(in.Share, t, v); status != events.StatusApplied {
			skip(status, "", reason)
		}
	case record.InEnvFree, record.InEnvHold, record.InEnvUnhold, record.InFlagOff, record.InFlagOn:
		if i := slices.IndexFunc(e.Seen, func(s Seen) bool { return s.ID == in.ID && s.By == in.By }); i >= 0 {
			a := e.Seen[i].Answer
			if a.Status == events.StatusApplied {
				a.Status = events.StatusAlready
			}
			skip(a.Status, a.Code, a.Reason)
			break
		}
		crowded := e.crowded(cat, in.By)
		if crowded != "" && in.Kind != record.InEnvFree { // which somebody may wait for
			skip(events.StatusBusy, "", crowded)
			break
		}
		e.command(cat, in, t, v)
		if a := t.Answer; crowded != "" && a.Status != events.StatusApplied {
			skip(a.Status, a.Code, a.Reason)
			break
		}
		e.Seen = append(e.Seen, Seen{ID: in.ID, By: in.By, Until: e.Now + remember, Answer: t.Answer})
	case record.InSendAnswer:
		e.lost(in.Sent)
		if !e.answered(in.Sent, e.Now, environmentGrant) {
			skip(events.StatusAlready, "", "")
		}
	case record.InEnvLook:
		if !e.look(in.Request) {
			skip(events.StatusAlready, "", "")
		}
	case record.InEnvProve:
		if !e.prove(in.Proof) {
			skip(events.StatusAlready, "", "")
		}
	case record.InTimer: // recorded when it changes anything
	default:
		skip(events.StatusError, events.CodeInvalid, fmt.Sprintf("an environment does not accept %q requests", in.Kind))
	}
	if t.Record {
		e.endHolds(t, v)
		e.updateProofs()
		e.notifyWatchers()
		e.archiveDeployments()
		d := e.Door(e.spec)
		e.grantNext(d)
		e.preemptCanary(d)
		e.announce(e.spec, d, cat.Digest)
	}
	if in.Kind == record.InTimer && !e.changed(prev) {
		skip(events.StatusStale, "", "nothing has changed")
	}
	return *t
}

// request puts a run at the end of the queue; false when it is known already.
// A run that has looked and now asks is told as one that waits.
func (e *Environment) request(r *record.EnvRequest) bool {
	told := e.forget(r.Run)
	asked := e.ask(r.Run, r.State, e.Now, environmentGrant)
	for i := range e.Queue {
		q := &e.Queue[i]
		if q.Run != r.Run {
			continue
		}
		broken := r.Glass && !q.Glass
		q.Glass = q.Glass || r.Glass
		if asked {
			q.Told, q.Priority = told, r.Priority
		}
		return asked || broken
	}
	if h := e.Holder; h != nil && h.Run == r.Run && h.Again && r.Glass && !h.Glass {
		h.Glass = true // it still waits if it does not take the grant, and then with broken glass
		return true
	}
	return asked
}

// environmentGrant finds the grant that a message of an environment gives.
func environmentGrant(in *record.Input) (int64, bool) {
	if in.Granted == nil {
		return 0, false
	}
	return in.Granted.Grant, true
}

// release takes the lock from its holder, or a request out of the queue.
func (e *Environment) release(r *record.EnvRelease) bool {
	granted := int64(0)
	if e.Holder != nil {
		granted = e.Holder.Since
	}
	held, ok := e.give(r.Run, r.Grant)
	if held && len(r.Undone) > 0 {
		e.takeBack(r.Run, r.Undone, granted)
	}
	if held && r.Deployed != nil {
		e.Deployed = r.Deployed
		e.reconcile(r.Deployed)
		e.succeedAll(r)
	}
	if held {
		e.closeDeployments(r.Grant, false)
		e.applyChecks(r)
		e.removeWatcher(r.Run)
	}
	n := len(e.Lookers)
	if r.Grant == 0 {
		e.forget(r.Run)
	}
	return ok || len(e.Lookers) < n
}

// command does what a person asks for, or refuses it and says why.
func (e *Environment) command(cat *workflows.Catalog, in record.Input, t *Transition, v int64) {
	in.By = cat.Person(in.By)
	roles := cat.RolesOf(in.By, in.Groups...)
	if in.Admin {
		roles = append(roles, workflows.AdministratorR)
	}
	action, what, do := workflows.ActEnvHold, "place a hold on environment "+e.called, e.hold
	switch in.Kind {
	case record.InEnvFree:
		action, what, do = workflows.ActEnvFree, "unlock environment "+e.called, e.free
	case record.InEnvUnhold:
		what, do = "remove holds from environment "+e.called, e.unhold
	case record.InFlagOff:
		what, do = "turn off flag "+e.called, e.switchOff
	case record.InFlagOn:
		what, do = "turn on flag "+e.called, e.switchOn
	}
	code, reason := events.CodeDenied, in.By+" is not allowed to "+what
	if cat.PermitsWidely(roles, action, workflows.EnvironmentOf(e.Name)) {
		code, reason = events.CodeConflict, do(in, t, v)
	}
	if reason != "" {
		t.Answer = record.Answer{Status: events.StatusRefused, Code: code, Reason: reason}
		e.happened(t, v, events.CommandRefused, in.By, reason, 0)
	}
}

// free lets a person decide that the holder, which has ended without knowing
// what it left here, does not hold the environment any more.
func (e *Environment) free(in record.Input, t *Transition, v int64) (refusal string) {
	if e.Holder == nil {
		return "environment " + e.called + " is not locked"
	}
	t.Events = append(t.Events, record.Emitted{Type: events.EnvironmentReleased,
		Data: events.Happening{Environment: e.Name, Grant: e.Holder.Grant, Run: e.Holder.Run, By: in.By, Reason: "unlocked manually", Record: v}})
	e.tell(e.Holder.Run, record.Input{Kind: record.InFreed, Freed: &record.Granted{Environment: e.Name, Grant: e.Holder.Grant}})
	e.closeDeployments(e.Holder.Grant, true)
	e.Holder = nil
	e.replaced(nil)
	return ""
}

// tell tells a run something, until it answers.
func (e *Environment) tell(run string, in record.Input) { e.send(record.Environment, e.Name, run, in) }

// grantNext gives a free environment to the run that has waited longest. While
// it is closed only those enter for which the glass was broken.
func (e *Environment) grantNext(common Door) {
	e.sortQueue()
	if h := e.next(e.Now, func(h Holder) bool { return h.Glass || e.doorOf(h, common).Open }); h != nil {
		h.Told, h.Off = "", e.switchedOff()
		e.tell(h.Run, record.Input{Kind: record.InGranted, Granted: &record.Granted{Environment: e.Name, Grant: h.Grant, Deployed: e.there(), Off: h.Off,
			Versions: e.History.versions()}})
	}
}

// Summary is what stands of the state in the head of its record. There are
// few environments, and all of each is looked at.
func (e *Environment) Summary() record.Summary {
	return record.Summary{Due: e.NextDeadline(), Busy: true}
}
