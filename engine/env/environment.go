// Package env implements the aggregates other than the run, such as environments
// with their locks and incoming events. Like package run, it is deterministic and
// performs no I/O.
//
// An environment's lock is granted to one run at a time, in request order. Each
// grant has an increasing number, which targets use as a fencing token. If a run
// does not accept its grant, the next run gets the lock. The environment stores what
// each run reports as deployed. A run that ends with an unknown result keeps the
// lock until a user unlocks the environment, which notifies the run.
//
// No lock is granted while the windows are closed or a hold is active, except to a
// run with an emergency override. Subscribed runs are told whether the environment
// is open, and again whenever that changes. The environment also records which
// artifacts succeeded in it, and responds to queries about them.
//
// An environment owns the history of its deployments, which the run that holds the
// lock reports. Rollbacks and restarts move to the front of the queue.
//
// An event is recorded once, by source and ID, with the definitions that were
// evaluated and the runs that it starts, or the reasons why it starts none.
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

// Transition is the result of applying one input to an aggregate; see
// run.Transition. State is a pointer to the aggregate's state, such as *Environment
// or *Event.
type Transition struct {
	Record    bool
	Answer    record.Answer
	Decisions []record.Decision
	Events    []record.Emitted
	State     any
}

// Environment is the stored state of a deployment environment: its lock queue, holds
// and deployment history.
type Environment struct {
	Name string `json:"name"`
	Now  int64  `json:"t"`
	Line
	Deployed *record.Deployment `json:"deployed,omitempty"`
	Seen     []Seen             `json:"seen,omitempty"` // recent user commands, kept to detect retries

	Holds     []Hold         `json:"holds,omitempty"`     // active holds, oldest first
	Lookers   []Looker       `json:"lookers,omitempty"`   // runs that are notified when the environment opens or closes
	Succeeded []Success      `json:"succeeded,omitempty"` // artifacts that succeeded here, newest first
	Asked     []record.Proof `json:"asked,omitempty"`     // pending queries for artifacts that have not succeeded here yet
	NextAt    int64          `json:"next,omitempty"`      // when the next timer input is due, in Unix milliseconds
	Flag      *Flag          `json:"flag,omitempty"`      // set only if this aggregate tracks a feature flag in an environment

	History  *History  `json:"history,omitempty"`  // nil for a flag, and in records of data format 1; see Versions
	Watchers []Watcher `json:"watchers,omitempty"` // waiting runs to notify when their versions become outdated, oldest first
	Received []string  `json:"received,omitempty"` // IDs of the latest reports and watch requests, kept to detect duplicates

	spec              *workflows.Environment // the environment's active definition; nil if there is none
	inputClock        int64                  // wall-clock time from the input; see wallClock
	displayName       string                 // the environment's current name
	definedPercentage int                    // for a feature flag: the percentage that applies until a run releases the flag
}

// wallClock returns the wall-clock time, which windows and holds use. Now can be
// ahead of it, because Now never decreases.
func (e *Environment) wallClock() int64 { return cmp.Or(e.inputClock, e.Now) }

// Seen is a processed user command and its response, kept to detect retries.
type Seen struct {
	ID     string        `json:"id"`
	By     string        `json:"by"`
	Until  int64         `json:"until"`
	Answer record.Answer `json:"a"`
}

// commandDedupWindowMillis is how long a command ID is kept to detect retries. No
// command is valid for longer.
const commandDedupWindowMillis = 15 * 60 * 1000

// Recent commands are stored in every record of the environment, so their number is
// limited. The per-user limit keeps one user from locking out the others.
const maxRecentCommands, maxRecentCommandsPerUser = 400, 100

// commandLimitReason returns why no more commands are accepted from a user, or "".
func (e *Environment) commandLimitReason(cat *workflows.Catalog, by string) string {
	theirs := 0
	for _, s := range e.Seen {
		if s.By == by || cat.Person(s.By) == cat.Person(by) {
			theirs++
		}
	}
	if theirs < maxRecentCommandsPerUser && len(e.Seen) < maxRecentCommands {
		return ""
	}
	return fmt.Sprintf("too many requests: environment %s received %d commands within %d minutes, %d of them from %s; try again later",
		e.displayName, len(e.Seen), commandDedupWindowMillis/60_000, theirs, by)
}

// maxReceivedIDs is the number of message IDs kept to detect messages that a run
// resends after a crash.
const maxReceivedIDs = 16

// checkDuplicate reports whether a run's message was already recorded, and otherwise
// stores its ID.
func (e *Environment) checkDuplicate(in record.Input) bool {
	if in.ID != "" && slices.Contains(e.Received, in.ID) {
		return true
	}
	e.Received = append(slices.Clone(e.Received[max(0, len(e.Received)-maxReceivedIDs+1):]), in.ID)
	return false
}

// LoadEnvironment decodes the state stored in a record.
func LoadEnvironment(p []byte) (*Environment, error) {
	var e Environment
	return &e, json.Unmarshal(p, &e)
}

// StepEnvironment applies an input to the environment with the given name. prev is
// nil if it has no record yet.
func StepEnvironment(cat *workflows.Catalog, name string, prev *Environment, v int64, in record.Input, now int64) Transition {
	e := &Environment{Name: name}
	if prev != nil {
		e = new(*prev)
		e.Line = prev.Line.clone()
		e.Holds, e.Lookers, e.Asked = slices.Clone(prev.Holds), slices.Clone(prev.Lookers), slices.Clone(prev.Asked)
		e.Watchers = slices.Clone(prev.Watchers)
	}
	e.spec = cat.Environment(name)
	if _, _, flag := workflows.CutFlagPlace(name); !flag {
		e.History = e.Versions(e.spec).clone()
	}
	e.Now, e.inputClock, e.displayName, e.definedPercentage = max(now, e.Now), in.Clock, cat.Called(name), definedFlagPercentage(cat, name)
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
		if !e.enqueueRun(in.Request) {
			skip(events.StatusAlready, "", "")
		}
	case record.InEnvRelease:
		if !e.releaseLock(in.Release) {
			skip(events.StatusStale, "", "the run does not hold this environment's lock")
		}
	case record.InEnvReport:
		if e.checkDuplicate(in) {
			skip(events.StatusAlready, "", "")
		} else if !e.applyReport(in.Report) {
			skip(events.StatusStale, "", "the run does not hold this environment's lock")
		}
	case record.InEnvWatch:
		if e.checkDuplicate(in) {
			skip(events.StatusAlready, "", "")
		} else {
			e.addWatcher(in.Watch)
		}
	case record.InEnvResumed:
		// Targets reject a grant number below the highest that they have seen, and the
		// record of that grant may have been lost. Continue from the Unix time in seconds,
		// which exceeds every earlier grant number, even after a second restore.
		e.Last = max(e.Last, e.Now/1000)
	case record.InFlagShare:
		if status, reason := e.setFlagPercentage(in.Share, t, v); status != events.StatusApplied {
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
		limitReason := e.commandLimitReason(cat, in.By)
		if limitReason != "" && in.Kind != record.InEnvFree { // an unlock is always accepted, because runs may be waiting for it
			skip(events.StatusBusy, "", limitReason)
			break
		}
		e.runCommand(cat, in, t, v)
		if a := t.Answer; limitReason != "" && a.Status != events.StatusApplied {
			skip(a.Status, a.Code, a.Reason)
			break
		}
		e.Seen = append(e.Seen, Seen{ID: in.ID, By: in.By, Until: e.Now + commandDedupWindowMillis, Answer: t.Answer})
	case record.InSendAnswer:
		e.unsubscribeIfDeclined(in.Sent)
		if !e.handleResponse(in.Sent, e.Now, environmentGrant) {
			skip(events.StatusAlready, "", "")
		}
	case record.InEnvLook:
		if !e.subscribe(in.Request) {
			skip(events.StatusAlready, "", "")
		}
	case record.InEnvProve:
		if !e.handleProofRequest(in.Proof) {
			skip(events.StatusAlready, "", "")
		}
	case record.InTimer: // a timer input is recorded only if it changes the state
	default:
		skip(events.StatusError, events.CodeInvalid, fmt.Sprintf("an environment does not accept %q requests", in.Kind))
	}
	if t.Record {
		e.expireHolds(t, v)
		e.updateProofs()
		e.notifyWatchers()
		e.archiveDeployments()
		d := e.Door(e.spec)
		e.grantNext(d)
		e.preemptCanary(d)
		e.broadcastStatus(e.spec, d, cat.Digest)
	}
	if in.Kind == record.InTimer && !e.changedSince(prev) {
		skip(events.StatusStale, "", "nothing has changed")
	}
	return *t
}

// enqueueRun adds a run to the lock queue. It returns false for a duplicate request.
// If the run was subscribed to the environment's status, the subscription ends,
// because queued runs receive the status anyway.
func (e *Environment) enqueueRun(r *record.EnvRequest) bool {
	lastStatus := e.unsubscribe(r.Run)
	asked := e.enqueue(r.Run, r.State, e.Now, environmentGrant)
	for i := range e.Queue {
		q := &e.Queue[i]
		if q.Run != r.Run {
			continue
		}
		broken := r.Glass && !q.Glass
		q.Glass = q.Glass || r.Glass
		if asked {
			q.Told, q.Priority = lastStatus, r.Priority
		}
		return asked || broken
	}
	if h := e.Holder; h != nil && h.Run == r.Run && h.Again && r.Glass && !h.Glass {
		h.Glass = true // if the run declines the grant, it is queued again with the override
		return true
	}
	return asked
}

// environmentGrant returns the grant number in a message from an environment, if it
// has one.
func environmentGrant(in *record.Input) (int64, bool) {
	if in.Granted == nil {
		return 0, false
	}
	return in.Granted.Grant, true
}

// releaseLock releases the holder's lock, or removes a request from the queue.
func (e *Environment) releaseLock(r *record.EnvRelease) bool {
	granted := int64(0)
	if e.Holder != nil {
		granted = e.Holder.Since
	}
	held, ok := e.releaseOrDequeue(r.Run, r.Grant)
	if held && len(r.Undone) > 0 {
		e.removeUndoneSuccesses(r.Run, r.Undone, granted)
	}
	if held && r.Deployed != nil {
		e.Deployed = r.Deployed
		e.recordUnreportedDeployment(r.Deployed)
		e.recordSuccesses(r)
	}
	if held {
		e.closeDeployments(r.Grant, false)
		e.applyChecks(r)
		e.removeWatcher(r.Run)
	}
	n := len(e.Lookers)
	if r.Grant == 0 {
		e.unsubscribe(r.Run)
	}
	return ok || len(e.Lookers) < n
}

// runCommand authorizes and executes a user command, or rejects it with a reason.
func (e *Environment) runCommand(cat *workflows.Catalog, in record.Input, t *Transition, v int64) {
	in.By = cat.Person(in.By)
	roles := cat.RolesOf(in.By, in.Groups...)
	if in.Admin {
		roles = append(roles, workflows.AdministratorR)
	}
	action, what, do := workflows.ActEnvHold, "place a hold on environment "+e.displayName, e.addHold
	switch in.Kind {
	case record.InEnvFree:
		action, what, do = workflows.ActEnvFree, "unlock environment "+e.displayName, e.forceUnlock
	case record.InEnvUnhold:
		what, do = "remove holds from environment "+e.displayName, e.removeHolds
	case record.InFlagOff:
		what, do = "turn off flag "+e.displayName, e.turnFlagOff
	case record.InFlagOn:
		what, do = "turn on flag "+e.displayName, e.turnFlagOn
	}
	code, reason := events.CodeDenied, in.By+" is not allowed to "+what
	if cat.PermitsWidely(roles, action, workflows.EnvironmentOf(e.Name)) {
		code, reason = events.CodeConflict, do(in, t, v)
	}
	if reason != "" {
		t.Answer = record.Answer{Status: events.StatusRefused, Code: code, Reason: reason}
		e.emitEvent(t, v, events.CommandRefused, in.By, reason, 0)
	}
}

// forceUnlock lets a user take the lock from a run that ended with an unknown
// result.
func (e *Environment) forceUnlock(in record.Input, t *Transition, v int64) (refusal string) {
	if e.Holder == nil {
		return "environment " + e.displayName + " is not locked"
	}
	t.Events = append(t.Events, record.Emitted{Type: events.EnvironmentReleased,
		Data: events.Happening{Environment: e.Name, Grant: e.Holder.Grant, Run: e.Holder.Run, By: in.By, Reason: "unlocked manually", Record: v}})
	e.sendToRun(e.Holder.Run, record.Input{Kind: record.InFreed, Freed: &record.Granted{Environment: e.Name, Grant: e.Holder.Grant}})
	e.closeDeployments(e.Holder.Grant, true)
	e.Holder = nil
	e.endSoaksReplacedBy(nil)
	return ""
}

// sendToRun adds a message for a run to the outbox, where it stays until it is
// answered.
func (e *Environment) sendToRun(run string, in record.Input) {
	e.send(record.Environment, e.Name, run, in)
}

// grantNext grants a free lock to the first eligible run in the queue. While the
// environment is closed, only runs with an emergency override are eligible.
func (e *Environment) grantNext(common Door) {
	e.sortQueue()
	if h := e.promoteNext(e.Now, func(h Holder) bool { return h.Glass || e.statusFor(h, common).Open }); h != nil {
		h.Told, h.Off = "", e.flagOffReason()
		e.sendToRun(h.Run, record.Input{Kind: record.InGranted, Granted: &record.Granted{Environment: e.Name, Grant: h.Grant, Deployed: e.currentDeployment(), Off: h.Off,
			Versions: e.History.versions()}})
	}
}

// Summary returns the parts of the state that are stored in the record header.
// Environments are always kept in memory, because there are few of them and queries
// need their whole state.
func (e *Environment) Summary() record.Summary {
	return record.Summary{Due: e.NextDeadline(), Busy: true}
}
