package events

// Causes of the end of a run, the values of EndReason.Cause.
const (
	EndedInState  = "state"       // the run reached a final state, which may have a message
	EndedByError  = "error"       // the run itself failed, for example because a newer run superseded it
	EndedByCancel = "cancel"      // a user or another run canceled it
	EndedByState  = "stateFailed" // an earlier state did not succeed
)

// EndReason is the reason that a run ended.
type EndReason struct {
	Cause   string `json:"cause"`             // state, error, cancel or stateFailed
	State   string `json:"state,omitempty"`   // the final state, or the state that did not succeed
	Outcome string `json:"outcome,omitempty"` // outcome of the state that did not succeed
	By      string `json:"by,omitempty"`      // who canceled the run
	Code    string `json:"code,omitempty"`    // the error code
	Message string `json:"message,omitempty"` // first line of the final state's message, the error, or the reason for canceling
}

// KeptLock is an environment that stays locked after its run has ended, until a
// user checks what is deployed there and unlocks it.
type KeptLock struct {
	Environment string `json:"environment"` // the locked environment
	Reason      string `json:"reason"`      // why it stays locked, for display
}
