package events

import "time"

// Verbs that read incoming events.
const (
	VerbIncomingList = "event.incoming" // ListIncoming → IncomingList
	VerbIncomingShow = "event.show"     // ShowIncoming → IncomingEvent
)

// ListIncoming requests the incoming events of the last seven days, newest first.
type ListIncoming struct {
	Limit  int    `json:"limit,omitempty" validate:"min=0,max=500"` // the maximum number of events; the default is 20
	Before uint64 `json:"before,omitempty"`                         // the next value of the previous page
}

// IncomingList is a page of incoming events.
type IncomingList struct {
	Events []IncomingSummary `json:"events"`         // newest first
	Next   uint64            `json:"next,omitempty"` // pass it as before to get older events; omitted on the last page
}

// IncomingSummary is an incoming event and what it caused.
type IncomingSummary struct {
	ID         string    `json:"id"`             // Penstock's ID of the event
	ReceivedAt time.Time `json:"receivedAt"`     // when the event was recorded
	Cause      Cause     `json:"cause"`          // the sender's ID, source and type
	Outcome    string    `json:"outcome"`        // matched, ignored or refused
	Runs       []string  `json:"runs,omitempty"` // the runs that it started
}

// ShowIncoming requests an incoming event and the result of each trigger.
type ShowIncoming struct {
	Event    string `json:"event" validate:"required,max=1024"` // Penstock's ID of the event, the sender's ID of a recent event, or latest
	Workflow string `json:"workflow,omitempty"`                 // only the triggers of this workflow
	Current  bool   `json:"current,omitempty"`                  // evaluate the active triggers instead of those that were active when the event arrived. This starts nothing
}

// LatestIncoming is the value of ShowIncoming.Event that selects the newest event.
const LatestIncoming = "latest"

// IncomingEvent is an incoming event with its fields and the result of each trigger.
type IncomingEvent struct {
	ID         string          `json:"id"`                // Penstock's ID of the event
	ReceivedAt time.Time       `json:"receivedAt"`        // when the event was recorded
	Cause      Cause           `json:"cause"`             // the sender's ID, source and type
	Outcome    string          `json:"outcome"`           // matched, ignored or refused
	Runs       []string        `json:"runs,omitempty"`    // the runs that it started
	Publisher  string          `json:"publisher"`         // who sent the event
	Fields     map[string]any  `json:"fields,omitempty"`  // what triggers read as event; omitted if the event is invalid
	Reasons    []string        `json:"reasons,omitempty"` // the recorded explanation of the outcome
	Triggers   []TriggerResult `json:"triggers"`          // the result of each event trigger
}

// TriggerResult explains what one trigger does with an event.
type TriggerResult struct {
	Workflow string           `json:"workflow"`        // the workflow that has the trigger
	Trigger  int              `json:"trigger"`         // position in the workflow's triggers, from 1
	Event    string           `json:"event"`           // the event type that the trigger accepts
	Result   string           `json:"result"`          // matched, otherType, otherCommand, conditionFalse, ownCommit or error
	Error    string           `json:"error,omitempty"` // why the trigger rejects the event, such as a missing field or permission
	When     []EvaluationPart `json:"when,omitempty"`  // the condition and its parts with their values, outermost first. Long values are truncated
}

// Values of TriggerResult.Result.
const (
	TriggerMatched        = "matched"
	TriggerOtherType      = "otherType"
	TriggerOtherCommand   = "otherCommand" // the comment is not the trigger's command
	TriggerConditionFalse = "conditionFalse"
	TriggerOwnCommit      = "ownCommit" // the event concerns only Penstock's deployment commits
	TriggerError          = "error"
)
