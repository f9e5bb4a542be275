package events

import "time"

// Verbs that hold or release several environments.
const (
	VerbEnvHoldGroup   = "environment.holdGroup"   // HoldEnvironments → HoldResults
	VerbEnvUnholdGroup = "environment.unholdGroup" // HoldEnvironments → HoldResults
)

// GroupHoldPrefix starts the ID of a hold that was placed on several environments
// with one request. The hold has the same ID in each of them.
const GroupHoldPrefix = "group-"

// HoldEnvironments places or releases one hold on every environment that matches a
// pattern and has the given labels. Other holds are not changed.
type HoldEnvironments struct {
	ID      string            `json:"id" validate:"required,max=100"`
	Pattern string            `json:"pattern" validate:"required,max=200"` // a name in which * matches any string
	Labels  map[string]string `json:"labels,omitempty" validate:"max=20"`
	// Hold is the ID of the hold to release. It can be omitted if the caller has placed
	// exactly one group hold on the environments.
	Hold   string    `json:"hold,omitempty" validate:"max=200"`
	Until  time.Time `json:"until,omitzero"`                       // when a new hold expires; if omitted, it lasts until it is released
	Reason string    `json:"reason,omitempty" validate:"max=2000"` // required for a new hold
}

// HoldResults reports what a HoldEnvironments request did in each environment. The
// request has succeeded only if no result has an error.
type HoldResults struct {
	Hold         string       `json:"hold"`         // ID of the hold that was placed or released
	Environments []HoldResult `json:"environments"` // the matching environments, sorted by name
}

// HoldResult is the result for one environment.
type HoldResult struct {
	Environment string     `json:"environment"`
	Changed     bool       `json:"changed"`              // whether the hold was placed or released; false without an error if there was none to release
	Code        string     `json:"code,omitempty"`       // the error code, or busy if the result is unknown
	Error       string     `json:"error,omitempty"`      // why the request failed here
	OtherHolds  []HoldView `json:"otherHolds,omitempty"` // the other holds, which stay active
}
