package events

import (
	"fmt"
	"time"
)

// Verbs for auditors.
const (
	VerbAuditReport      = "audit.report"      // ReadReport → Report; covers the runs that the caller may read
	VerbAuditDeployments = "audit.deployments" // SearchDeployments → FoundDeployments; covers the runs that the caller may read
	VerbAuditDefinitions = "audit.definitions" // ReadDefinitionLog → DefinitionLog; requires read access to all runs
	VerbShowDefinition   = "definition.show"   // ShowDefinition → ShownDefinition
	VerbBackup           = "admin.backup"      // nothing → nothing; records that a full backup is being made; administrators
)

// ReadReport lists the changes to environments in a period.
type ReadReport struct {
	Environment string    `json:"environment,omitempty" validate:"max=200"` // only changes to this environment, or to those that match a pattern with *. If omitted, changes to all environments and tasks without an environment are listed
	From        time.Time `json:"from,omitzero"`
	To          time.Time `json:"to,omitzero"`     // end of the period, exclusive; defaults to now
	After       uint64    `json:"after,omitempty"` // the value of next from the previous response
	// Wait is how long the server may spend on a response, in milliseconds. It defaults
	// to 3000 and is capped at 20000. A longer wait returns a larger page.
	Wait int64 `json:"waitMs,omitempty" validate:"gte=0"`

	Person string `json:"person,omitempty" validate:"max=200"` // only changes that this user approved, started, wrote or made
}

// SearchDeployments lists the deployments of many environments, newest first.
type SearchDeployments struct {
	Environment string    `json:"environment,omitempty" validate:"max=200"` // only this environment, or those that match a pattern with *
	Person      string    `json:"person,omitempty" validate:"max=200"`      // only deployments that this user approved, started or wrote
	From        time.Time `json:"from,omitzero"`                            // only deployments that started at or after this time
	To          time.Time `json:"to,omitzero"`                              // only deployments that started before this time
	Cursor      string    `json:"cursor,omitempty" validate:"max=300"`      // the value of next from the previous page
}

// FoundDeployments is a page of up to 50 deployments.
type FoundDeployments struct {
	Deployments []EnvironmentDeployment `json:"deployments"`
	Next        string                  `json:"next,omitempty"`   // set if there are older deployments; pass it as cursor
	Hidden      bool                    `json:"hidden,omitempty"` // whether deployments were omitted because the caller may not read their runs
}

// EnvironmentDeployment is a deployment with the name of its environment.
type EnvironmentDeployment struct {
	Environment string `json:"environment"`
	DeploymentView
}

// Period parses the start and end of a period. Each is a time or a UTC date, and
// dates are inclusive. Either may be empty.
func Period(from, to string) (begin, end time.Time, err error) {
	read := func(s string, days int) (time.Time, error) {
		if s == "" {
			return time.Time{}, nil
		}
		if day, err := time.Parse(time.DateOnly, s); err == nil {
			return clampToJSON(day.AddDate(0, 0, days)), nil
		}
		at, err := ParseTime(s)
		if err != nil {
			return at, fmt.Errorf("%q is not a date such as 2026-03-31 or a time such as 2026-03-31T18:00:00+02:00", s)
		}
		return clampToJSON(at.UTC()), nil
	}
	if begin, err = read(from, 0); err == nil {
		end, err = read(to, 1)
	}
	if err == nil && !end.IsZero() && !begin.Before(end) {
		err = fmt.Errorf("the period ends at %s, before it starts at %s", to, from)
	}
	return begin, end, err
}

// clampToJSON limits a UTC time to the last one that JSON can represent.
func clampToJSON(t time.Time) time.Time {
	if t.Year() > 9999 {
		return time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
	}
	return t
}

// Report is a page of the changes in a period, ordered by start time. A page can be
// empty although more changes follow, so continue while Next is set.
type Report struct {
	Changes []Change `json:"changes"`        // the changes, ordered by start time. May be empty even if next is set
	Next    uint64   `json:"next,omitempty"` // set if there may be more changes; pass it as after in the next request
	// Hidden is the number of changes that are omitted because the caller may not read
	// their runs.
	Hidden int `json:"hidden,omitempty"`
}

// Kinds of changes.
const (
	ChangeDeploy = "deploy" // a version was deployed
	ChangeUndo   = "undo"   // a later state of the same run rolled a deployment back
	ChangeStop   = "stop"   // the deployed application was stopped
	ChangeRemove = "remove" // the application was stopped and its files were deleted
	ChangeTask   = "task"   // another task that must not run twice or that uses an environment
	ChangeHold   = "hold"   // a user placed a hold on an environment
	ChangeUnhold = "unhold" // a user removed a hold
	ChangeFree   = "free"   // a user unlocked an environment that a finished run held

	ChangeRelease = "release" // a run released a feature flag to users
	ChangeFlagOff = "flagOff" // a user turned a feature flag off, so that all users get the default
	ChangeFlagOn  = "flagOn"  // a user turned a feature flag on again
)

// Change is one change to an environment: everything that a run did there while it
// held the lock, or a user's command for the environment itself.
type Change struct {
	ID          string     `json:"id"`                    // ID of the change: the ID of the run or the environment, and a number
	Kind        string     `json:"kind"`                  // deploy, undo, stop, remove, task, hold, unhold, free, release, flagOff or flagOn
	Environment string     `json:"environment,omitempty"` // the environment; omitted for a task without one
	At          time.Time  `json:"at"`                    // when the change started
	EndedAt     *time.Time `json:"endedAt,omitempty"`
	Result      string     `json:"result,omitempty"` // the outcome of the work, or undone; omitted while it is in progress
	// The following fields describe a user's command.
	By     string     `json:"by,omitempty"` // the user who sent the command
	Reason string     `json:"reason,omitempty"`
	Until  *time.Time `json:"until,omitempty"` // when the hold expires
	Flag   string     `json:"flag,omitempty"`  // the feature flag that was turned off or on

	// The following fields describe a run. Run is also set for an unlock.

	Run        string  `json:"run,omitempty"` // ID of the run; for an unlock, the run that held the lock
	Workflow   string  `json:"workflow,omitempty"`
	Definition string  `json:"definition,omitempty"` // digest of the workflow definition that the run used
	Origin     *Origin `json:"origin,omitempty"`     // where that definition came from
	Title      string  `json:"title,omitempty"`
	Outcome    string  `json:"outcome,omitempty"` // outcome of the run

	StartedBy string     `json:"startedBy,omitempty"` // who started the run: a user, or event:SOURCE
	StartedAt *time.Time `json:"startedAt,omitempty"`
	Via       string     `json:"via,omitempty"`      // "bus", "http", or "run" for a child run
	Cause     *Cause     `json:"cause,omitempty"`    // the event that started the run
	Parent    string     `json:"parent,omitempty"`   // ID of the parent run
	Again     *Again     `json:"again,omitempty"`    // set if the run had ended and was retried for this change
	Rollback  bool       `json:"rollback,omitempty"` // whether the run restored a version that another run had replaced
	Restart   bool       `json:"restart,omitempty"`  // whether the run deployed the live version again

	Repository string   `json:"repository,omitempty"` // the repository of the commit
	Commit     string   `json:"commit,omitempty"`     // the commit that the artifact was built from
	Authors    []string `json:"authors,omitempty"`    // authors of the change, if known
	Artifact   string   `json:"artifact,omitempty"`   // the deployed artifact
	Previous   string   `json:"previous,omitempty"`   // the artifact that was replaced
	URL        string   `json:"url,omitempty"`
	Work       []Work   `json:"work,omitempty"` // the tasks of the change

	Approvals  []DecisionView `json:"approvals,omitempty"`  // the approvals that counted, including those of parent runs
	Objections []DecisionView `json:"objections,omitempty"` // rejections and requests for changes, including withdrawn ones
	Tests      *Tests         `json:"tests,omitempty"`      // results of the preceding tests; omitted if none ran
	Rules      []RuleView     `json:"rules,omitempty"`      // the gates that the run passed, and the environment and policy rules that were evaluated when it entered
	Glass      *GlassView     `json:"glass,omitempty"`      // the emergency override that bypassed rules and windows, if any
}

// Again describes the retry of a finished run.
type Again struct {
	By     string    `json:"by"`
	At     time.Time `json:"at"`
	From   string    `json:"from"` // the state that the run was retried from
	Reason string    `json:"reason,omitempty"`
}

// Work is one task of a change.
type Work struct {
	State   string `json:"state"`
	Kind    string `json:"kind"`
	Pool    string `json:"pool,omitempty"` // pool of its worker
	Worker  string `json:"worker,omitempty"`
	Outcome string `json:"outcome,omitempty"`
}

// DecisionView is a user's decision on an approval, with the roles that they held at
// the time.
type DecisionView struct {
	By       string     `json:"by"`              // the user who decided
	Roles    []string   `json:"roles,omitempty"` // the user's roles at the time
	Decision string     `json:"decision"`        // approved, rejected, requestChanges, delegate, deferred, escalated or withdrawn
	At       time.Time  `json:"at"`
	Comment  string     `json:"comment,omitempty"` // the user's comment
	Via      string     `json:"via,omitempty"`     // client used: cli, http, slack, …
	State    string     `json:"state,omitempty"`   // the state that requested the approval
	Visit    int        `json:"visit,omitempty"`   // visit number of that state
	To       string     `json:"to,omitempty"`      // for delegate, the user who decides instead
	From     *time.Time `json:"from,omitempty"`    // for deferred, when the approval takes effect
	Stale    bool       `json:"stale,omitempty"`   // whether the content has changed since the decision
	Kept     bool       `json:"kept,omitempty"`    // whether a restart inherited it from the live deployment

	Inputs map[string]any `json:"inputs,omitempty"` // the values that the user approved with, including defaults
}

// Tests summarizes test results.
type Tests struct {
	Passed  int64 `json:"passed"`            // number of passed tests
	Failed  int64 `json:"failed"`            // number of failed tests
	Skipped int64 `json:"skipped,omitempty"` // number of skipped tests
}

// RuleView is a rule that was evaluated.
type RuleView struct {
	Of         string `json:"of"` // the definition that owns the rule, such as "Environment/production", "Policy/two-people" or "Workflow/release"
	Name       string `json:"name"`
	Definition string `json:"definition,omitempty"` // digest of that definition
	Held       bool   `json:"held"`                 // whether the rule passed
}

// ShowDefinition retrieves a document that is or was active.
type ShowDefinition struct {
	Kind   string    `json:"kind" validate:"required,max=100"`
	Name   string    `json:"name" validate:"required,max=200"`
	Digest string    `json:"digest,omitempty" validate:"max=71"` // select the version with this digest or digest prefix
	At     time.Time `json:"at,omitzero"`                        // select the version that was active at this time
}

// ShownDefinition is the source text of a document and the history of all versions
// with its name. Unless a digest or time was requested, it is the newest version.
type ShownDefinition struct {
	DefinitionText
	Since    *time.Time          `json:"since,omitempty"` // when this version was last activated
	Until    *time.Time          `json:"until,omitempty"` // when it was deactivated; omitted while it is active
	Versions []DefinitionVersion `json:"versions"`        // each period in which a document with this name was active, oldest first
}

// DefinitionVersion is a period in which one version of a document was active, and
// who applied it.
type DefinitionVersion struct {
	Digest string     `json:"digest"` // content digest, as sha256:HEX
	Since  *time.Time `json:"since,omitempty"`
	Until  *time.Time `json:"until,omitempty"`  // when it was deactivated; omitted while it is active
	By     string     `json:"by,omitempty"`     // who applied this version
	Source string     `json:"source,omitempty"` // folder:PATH or a Git URL that the server watches, or apply:NAME
	Commit string     `json:"commit,omitempty"` // the newest commit of the source at the time
	Author string     `json:"author,omitempty"` // email address of that commit's author, or the user who applied it
}

// ReadDefinitionLog lists the changes to definitions.
type ReadDefinitionLog struct {
	Kind   string    `json:"kind,omitempty" validate:"max=100"` // only changes to definitions of this kind
	Name   string    `json:"name,omitempty" validate:"max=200"` // only changes to definitions with this name
	By     string    `json:"by,omitempty" validate:"max=500"`   // only changes applied by this principal or source, or written by this author
	From   time.Time `json:"from,omitzero"`
	To     time.Time `json:"to,omitzero"`                      // end of the period, exclusive
	Weaker bool      `json:"weaker,omitempty"`                 // only changes that weaken a safeguard
	After  int       `json:"after,omitempty" validate:"gte=0"` // the value of next from the previous response
}

// DefinitionLog is a page of changes to definitions, oldest first. A page can be
// empty although more changes follow, so continue while Next is set.
type DefinitionLog struct {
	Changes []DefinitionChange `json:"changes"`        // the changes, oldest first. May be empty even if next is set
	Next    int                `json:"next,omitempty"` // set if there may be more changes; pass it as after in the next request
}

// DefinitionChange is a set of definitions that were activated or removed together.
type DefinitionChange struct {
	Time        time.Time           `json:"time"`             // when the change took effect
	By          string              `json:"by"`               // who applied it: a user, or a source that the server watches
	Source      string              `json:"source,omitempty"` // folder:PATH or a Git URL that the server watches, or apply:NAME
	Commit      string              `json:"commit,omitempty"` // the newest commit of the source
	Author      string              `json:"author,omitempty"` // email address of that commit's author, or the user who applied it
	Definitions []ChangedDefinition `json:"definitions"`
	Meaning     []Meaning           `json:"meaning,omitempty"` // the effects of the change, starting with those that weaken a safeguard
}

// ChangedDefinition is one document of a change.
type ChangedDefinition struct {
	Kind   string `json:"kind"`
	Name   string `json:"name"`
	Change string `json:"change"`           // "created", "changed" or "removed"
	Digest string `json:"digest,omitempty"` // digest after the change
	Before string `json:"before,omitempty"` // digest before the change
}
