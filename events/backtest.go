package events

import "time"

// VerbBacktest evaluates changed rules against recorded runs: Backtest → BacktestPage.
// It changes nothing, and covers the runs that the caller may read.
const VerbBacktest = "definition.backtest"

// Backtest compares the active definitions with changed ones on the runs that started
// in a period.
type Backtest struct {
	Files []SourceFile `json:"files" validate:"required,min=1"` // the changed definitions, which are overlaid on the active ones
	// Prune also removes the policies that come from the same source as the files but
	// are not in them.
	Prune    bool      `json:"prune,omitempty"`
	Workflow string    `json:"workflow,omitempty" validate:"max=200"` // only runs of this workflow
	From     time.Time `json:"from,omitzero"`
	To       time.Time `json:"to,omitzero"`                         // end of the period, exclusive; defaults to now
	Cursor   string    `json:"cursor,omitempty" validate:"max=200"` // the value of next from the previous response
}

// BacktestPage is the result of a backtest for part of its period.
type BacktestPage struct {
	Differences []BacktestRun `json:"differences"` // the runs whose result changes or is unknown, by start time
	Tested      int           `json:"tested"`      // number of runs that were compared, with or without a difference
	// Hidden is the number of runs that were skipped because the caller may not read them.
	Hidden int `json:"hidden,omitempty"`
	// Untested describes the changes that a backtest does not evaluate. Only the first
	// page has it.
	Untested []string `json:"untested,omitempty"`
	// Warnings names the selectors in the files that match nothing. Only the first page has it.
	Warnings []string `json:"warnings,omitempty"`
	// Kept lists the active policies that Prune would remove. Only the first page has it.
	Kept      []string `json:"kept,omitempty"`
	Next      string   `json:"next,omitempty"`      // the cursor of the next page; empty on the last
	Scanned   uint64   `json:"scanned,omitempty"`   // number of audit log messages that this page covers
	Remaining uint64   `json:"remaining,omitempty"` // number of audit log messages after this page
}

// Results of a backtest for a run or a rule.
const (
	BacktestBlocked = "blocked" // the changed definitions stop or delay what the active ones allow
	BacktestAllowed = "allowed" // the changed definitions allow what the active ones stop or delay
	BacktestUnknown = "unknown" // a changed rule needs something that was not recorded
)

// BacktestRun is a run for which the changed definitions decide differently.
type BacktestRun struct {
	Run        string             `json:"run"`
	Workflow   string             `json:"workflow"`
	Title      string             `json:"title"`
	StartedAt  time.Time          `json:"startedAt"`
	Outcome    string             `json:"outcome,omitempty"`    // how the run really ended; empty if it has not
	Result     string             `json:"result"`               // blocked if any clause is, otherwise unknown if any is, otherwise allowed
	Clauses    []BacktestClause   `json:"clauses"`              // the rules that decided
	RolledBack []BacktestRollback `json:"rolledBack,omitempty"` // deployments of the run or its children that were later rolled back
}

// BacktestClause is a rule that makes a difference for a run.
type BacktestClause struct {
	Result      string            `json:"result"`   // blocked, allowed or unknown
	Kind        string            `json:"kind"`     // gate, approval, requirement, promotion or window
	Document    string            `json:"document"` // "Workflow/release", "Environment/production" or "Policy/two-people"
	State       string            `json:"state"`    // where the run was
	Environment string            `json:"environment,omitempty"`
	Name        string            `json:"name,omitempty"`   // the rule's name, or its key, such as quorum
	Source      string            `json:"source,omitempty"` // the rule: the changed one, or for allowed the active one that fails
	Part        string            `json:"part,omitempty"`   // the part of Source that is false, if that is not all of it
	Values      map[string]string `json:"values,omitempty"` // the recorded values that the rule read, abbreviated
	Reason      string            `json:"reason,omitempty"` // why the rule fails or is unknown
	At          time.Time         `json:"at"`               // when the rule would have been evaluated
	Until       *time.Time        `json:"until,omitempty"`  // for a window: when it opens
}

// Kinds of BacktestClause.
const (
	ClauseGate        = "gate"
	ClauseApproval    = "approval"
	ClauseRequirement = "requirement" // a rule of an environment or a policy
	ClausePromotion   = "promotion"
	ClauseWindow      = "window"
)

// BacktestRollback is a deployment that was rolled back.
type BacktestRollback struct {
	Environment string    `json:"environment"`
	At          time.Time `json:"at"`
	By          string    `json:"by"` // the run that rolled it back
}
