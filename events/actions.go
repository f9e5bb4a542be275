package events

import "slices"

// Requests that a user can make on a run, the values of RunView.Actions.
const (
	ActionApprove        = "approve"        // VerbDecide with Approve
	ActionReject         = "reject"         // VerbDecide with Reject
	ActionRequestChanges = "requestChanges" // VerbDecide with RequestChanges
	ActionDelegate       = "delegate"       // VerbDecide with Delegate
	ActionWithdraw       = "withdraw"       // VerbDecide with Withdraw
	ActionEscalate       = "escalate"       // VerbDecide with Escalate
	ActionNameAuthors    = "nameAuthors"    // VerbDecide with NameAuthors
	ActionCancel         = "cancel"         // VerbCancel
	ActionPause          = "pause"          // VerbPause
	ActionResume         = "resume"         // VerbResume
	ActionRetry          = "retry"          // VerbRetry, from one of RunView.RetryFrom
	ActionBreakGlass     = "breakGlass"     // VerbBreakGlass, for one of RunView.Overridable; listed only while the run waits to enter an environment
	ActionReview         = "review"         // VerbReview
)

// Allows reports whether action is one of the run's Actions.
func (r RunView) Allows(action string) bool { return slices.Contains(r.Actions, action) }
