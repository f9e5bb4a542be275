package events

import (
	"fmt"
	"time"
)

// Verbs for auditors.
const (
	VerbAuditReport      = "audit.report"      // ReadReport → Report; of the runs that one may read
	VerbAuditDefinitions = "audit.definitions" // ReadDefinitionLog → DefinitionLog; who may read all runs
	VerbShowDefinition   = "definition.show"   // ShowDefinition → ShownDefinition
	VerbBackup           = "admin.backup"      // nothing → nothing: says that a copy of everything is made; administrators
)

// ReadReport asks what was changed in environments in a period.
type ReadReport struct {
	Environment string    `json:"environment,omitempty" validate:"max=200"` // only changes of this environment. Without one, those of all, and tasks that name none
	From        time.Time `json:"from,omitzero"`
	To          time.Time `json:"to,omitzero"`     // not included; all up to now where zero
	After       uint64    `json:"after,omitempty"` // the next of the answer before
	// Wait is how long an answer may take, in milliseconds, at most 20000; 3000 when 0.
	// A longer one has more in it.
	Wait int64 `json:"waitMs,omitempty" validate:"gte=0"`
}

// Period reads the beginning and the end of a period: days, which are both in it
// and are those of UTC, or times. Either may be empty.
func Period(from, to string) (begin, end time.Time, err error) {
	read := func(s string, days int) (time.Time, error) {
		if s == "" {
			return time.Time{}, nil
		}
		if day, err := time.Parse(time.DateOnly, s); err == nil {
			return day.AddDate(0, 0, days), nil
		}
		at, err := ParseTime(s)
		if err != nil {
			return at, fmt.Errorf("%q is not a date such as 2026-03-31 or a time such as 2026-03-31T18:00:00+02:00", s)
		}
		return at.UTC(), nil
	}
	if begin, err = read(from, 0); err == nil {
		end, err = read(to, 1)
	}
	if err == nil && !end.IsZero() && !begin.Before(end) {
		err = fmt.Errorf("the period ends at %s, before it starts at %s", to, from)
	}
	return begin, end, err
}

// Report is a part of the changes of a period, in the order in which they
// began. It may be empty while there are more: as long as Next is set.
type Report struct {
	Changes []Change `json:"changes"`        // the changes, in the order in which they began. There may be none while there is a next
	Next    uint64   `json:"next,omitempty"` // set while there may be more: the after of the next request
	// Hidden counts changes that are left out, since who asks may not read their runs.
	Hidden int `json:"hidden,omitempty"`
}

// Kinds of changes.
const (
	ChangeDeploy = "deploy" // something was brought to an environment
	ChangeUndo   = "undo"   // and taken back by a later state of its run
	ChangeStop   = "stop"   // what was deployed was stopped
	ChangeRemove = "remove" // and its files removed
	ChangeTask   = "task"   // other work that must not run twice, or is done in an environment
	ChangeHold   = "hold"   // a person keeps everything out of an environment
	ChangeUnhold = "unhold" // and lets it in again
	ChangeFree   = "free"   // a person took its lock from a run that had ended

	ChangeRelease = "release" // a run gave a feature flag to users
	ChangeFlagOff = "flagOff" // a person gave everybody the default of a feature flag
	ChangeFlagOn  = "flagOn"  // and gave back what users had before
)

// Change is one change of an environment: what a run did there from when it got
// the lock until it gave it back, or what a person did to the environment itself.
type Change struct {
	ID          string     `json:"id"`                    // its id: that of the run or the environment, and a number
	Kind        string     `json:"kind"`                  // deploy, undo, stop, remove, task, hold, unhold or free
	Environment string     `json:"environment,omitempty"` // the environment; missing for a task that names none
	At          time.Time  `json:"at"`                    // when it began
	EndedAt     *time.Time `json:"endedAt,omitempty"`
	Result      string     `json:"result,omitempty"` // the outcome of the work, or undone; missing while it goes on
	// Of a person's command to an environment: who, why, and until when a hold lasts.
	By     string     `json:"by,omitempty"` // who gave it
	Reason string     `json:"reason,omitempty"`
	Until  *time.Time `json:"until,omitempty"` // until when a hold lasts
	Flag   string     `json:"flag,omitempty"`  // the feature flag that was switched

	// The following are of runs. Run is also that of a lock that was freed.

	Run        string  `json:"run,omitempty"` // id of the run; of a lock that was freed, of the run that had it
	Workflow   string  `json:"workflow,omitempty"`
	Definition string  `json:"definition,omitempty"` // digest of the workflow as it was then
	Origin     *Origin `json:"origin,omitempty"`     // where that came from
	Title      string  `json:"title,omitempty"`
	Outcome    string  `json:"outcome,omitempty"` // how the run has ended

	StartedBy string     `json:"startedBy,omitempty"` // who started it: a user, or event:SOURCE
	StartedAt *time.Time `json:"startedAt,omitempty"`
	Via       string     `json:"via,omitempty"`      // "bus", "http", or "run" for one that another run has started
	Cause     *Cause     `json:"cause,omitempty"`    // the event that started it
	Parent    string     `json:"parent,omitempty"`   // id of the run that started it
	Again     *Again     `json:"again,omitempty"`    // it had ended and was begun again for this change
	Rollback  bool       `json:"rollback,omitempty"` // it brought back what another run had replaced
	Restart   bool       `json:"restart,omitempty"`  // it deployed the live version again

	Repository string   `json:"repository,omitempty"` // where the commit is
	Commit     string   `json:"commit,omitempty"`     // what the artifact was built from
	Authors    []string `json:"authors,omitempty"`    // who wrote the change, as far as known
	Artifact   string   `json:"artifact,omitempty"`   // what was deployed
	Previous   string   `json:"previous,omitempty"`   // what was there before
	URL        string   `json:"url,omitempty"`
	Work       []Work   `json:"work,omitempty"` // each task

	Approvals  []DecisionView `json:"approvals,omitempty"`  // the approvals that counted, those of the runs that started it included
	Objections []DecisionView `json:"objections,omitempty"` // rejections and requests for changes, also those that were taken back
	Tests      *Tests         `json:"tests,omitempty"`      // what tests had found before; missing where none had run
	Rules      []RuleView     `json:"rules,omitempty"`      // the gates it came through, and the rules of the environment and of policies when it entered
	Glass      *GlassView     `json:"glass,omitempty"`      // rules and windows did not count, since somebody broke the glass
}

// Again says who let a run begin again that had ended.
type Again struct {
	By     string    `json:"by"`
	At     time.Time `json:"at"`
	From   string    `json:"from"` // the state that it began at
	Reason string    `json:"reason,omitempty"`
}

// Work is a task of a change.
type Work struct {
	State   string `json:"state"`
	Kind    string `json:"kind"`
	Pool    string `json:"pool,omitempty"` // pool of its worker
	Worker  string `json:"worker,omitempty"`
	Outcome string `json:"outcome,omitempty"`
}

// DecisionView is what a person said on an approval, and which roles they held then.
type DecisionView struct {
	By       string     `json:"by"`              // who said it
	Roles    []string   `json:"roles,omitempty"` // the roles that they held then
	Decision string     `json:"decision"`        // approved, rejected, requestChanges, delegate, deferred, escalated or withdrawn
	At       time.Time  `json:"at"`
	Comment  string     `json:"comment,omitempty"` // what they added
	Via      string     `json:"via,omitempty"`     // how: cli, http, slack, …
	State    string     `json:"state,omitempty"`   // the state that asked
	Visit    int        `json:"visit,omitempty"`   // which visit of that state it was
	To       string     `json:"to,omitempty"`      // who decides instead
	From     *time.Time `json:"from,omitempty"`    // since when it counts
	Stale    bool       `json:"stale,omitempty"`   // it was about something else than there is now
	Kept     bool       `json:"kept,omitempty"`    // it was given for the live deployment, and a restart kept it
}

// Tests counts what tests have found.
type Tests struct {
	Passed  int64 `json:"passed"`            // how many passed
	Failed  int64 `json:"failed"`            // how many failed
	Skipped int64 `json:"skipped,omitempty"` // how many were skipped
}

// RuleView is a rule that was evaluated.
type RuleView struct {
	Of         string `json:"of"` // "Environment/production", "Policy/two-people", "Workflow/release"
	Name       string `json:"name"`
	Definition string `json:"definition,omitempty"` // digest of the definition that has the rule
	Held       bool   `json:"held"`                 // whether it held
}

// ShowDefinition asks for a document that is in force, or ever was.
type ShowDefinition struct {
	Kind   string    `json:"kind" validate:"required,max=100"`
	Name   string    `json:"name" validate:"required,max=200"`
	Digest string    `json:"digest,omitempty" validate:"max=71"` // the version with this digest, or the beginning of one
	At     time.Time `json:"at,omitzero"`                        // the version that was in force then
}

// ShownDefinition is a document as it was written, with every time at which one of
// its name was in force. Without a digest or a time it is the newest.
type ShownDefinition struct {
	DefinitionText
	Since    *time.Time          `json:"since,omitempty"` // since when it was in force, the last time
	Until    *time.Time          `json:"until,omitempty"` // until when; missing while it is
	Versions []DefinitionVersion `json:"versions"`        // each time at which a document of this name was in force, oldest first
}

// DefinitionVersion says when a document was in force, and who brought it.
type DefinitionVersion struct {
	Digest string     `json:"digest"` // sha256:HEX
	Since  *time.Time `json:"since,omitempty"`
	Until  *time.Time `json:"until,omitempty"`  // until when; missing while it is
	By     string     `json:"by,omitempty"`     // who brought it
	Source string     `json:"source,omitempty"` // folder:PATH or a Git address that the server watches, or apply:NAME
	Commit string     `json:"commit,omitempty"` // the newest commit of the source then
	Author string     `json:"author,omitempty"` // the address of that commit's author, or who applied it
}

// ReadDefinitionLog asks what became of definitions, and when.
type ReadDefinitionLog struct {
	Kind   string    `json:"kind,omitempty" validate:"max=100"` // only changes of definitions of this kind
	Name   string    `json:"name,omitempty" validate:"max=200"` // only changes of definitions with this name
	By     string    `json:"by,omitempty" validate:"max=500"`   // only what this principal or source brought, or this author wrote
	From   time.Time `json:"from,omitzero"`
	To     time.Time `json:"to,omitzero"`                      // not included
	Weaker bool      `json:"weaker,omitempty"`                 // only changes that weaken something
	After  int       `json:"after,omitempty" validate:"gte=0"` // the next of the answer before
}

// DefinitionLog is a part of the changes of definitions, oldest first. It may be
// empty while there are more: as long as Next is set.
type DefinitionLog struct {
	Changes []DefinitionChange `json:"changes"`        // each change, oldest first. There may be none while there is a next
	Next    int                `json:"next,omitempty"` // set while there may be more: the after of the next request
}

// DefinitionChange is what was put in force, or taken out of it, at once.
type DefinitionChange struct {
	Time        time.Time           `json:"time"`             // when it came into force
	By          string              `json:"by"`               // who brought it: a user, or a source that the server watches
	Source      string              `json:"source,omitempty"` // folder:PATH or a Git address that the server watches, or apply:NAME
	Commit      string              `json:"commit,omitempty"` // the newest commit of the source
	Author      string              `json:"author,omitempty"` // the address of that commit's author, or who applied it
	Definitions []ChangedDefinition `json:"definitions"`
	Meaning     []Meaning           `json:"meaning,omitempty"` // in words, what it means; what weakens something first
}

// ChangedDefinition is a document of a change.
type ChangedDefinition struct {
	Kind   string `json:"kind"`
	Name   string `json:"name"`
	Change string `json:"change"`           // "created", "changed" or "removed"
	Digest string `json:"digest,omitempty"` // digest of what is in force since
	Before string `json:"before,omitempty"` // digest of what was in force before
}
