package events

// Causes of the end of a run, the values of EndReason.Cause.
const (
	EndedInState  = "state"       // the run reached a final state, which may have a message
	EndedByError  = "error"       // the run itself failed, for example because a task failed and no transition handles that
	EndedByCancel = "cancel"      // a user or another run canceled it
	EndedByState  = "stateFailed" // an earlier state did not succeed

	EndedByRejection = "rejected"   // an approval was rejected
	EndedByExpiry    = "expired"    // an approval request expired
	EndedByNewerRun  = "superseded" // a newer run or deployment superseded it
)

// EndReason is the reason that a run ended.
type EndReason struct {
	Cause   string `json:"cause"`             // state, error, cancel, stateFailed, rejected, expired or superseded
	State   string `json:"state,omitempty"`   // the final state, or the state that did not succeed
	Outcome string `json:"outcome,omitempty"` // outcome of the state that did not succeed
	By      string `json:"by,omitempty"`      // who canceled the run
	Code    string `json:"code,omitempty"`    // the error code
	Message string `json:"message,omitempty"` // first line of the final state's message, the error, or the reason for canceling

	Skipped       []SkippedMembers `json:"skipped,omitempty"`       // forEach members that were skipped, by state; they do not change the outcome
	FailedFinally []FailedTask     `json:"failedFinally,omitempty"` // finally tasks that did not succeed; they do not change the outcome
}

// SkippedMembers lists the members that a forEach state skipped because their
// environments were closed.
type SkippedMembers struct {
	State   string   `json:"state"`   // the forEach state
	Count   int      `json:"count"`   // how many members were skipped
	Members []string `json:"members"` // names of the first five
}

// FailedTask is a task that did not succeed.
type FailedTask struct {
	Task    string `json:"task"`              // path of the task, such as finally.1
	Outcome string `json:"outcome"`           // how the task ended
	Message string `json:"message,omitempty"` // first line of its error
}

// KeptLock is an environment that stays locked after its run has ended, until a
// user checks what is deployed there and unlocks it.
type KeptLock struct {
	Environment string `json:"environment"` // the locked environment
	Reason      string `json:"reason"`      // why it stays locked, for display
}
