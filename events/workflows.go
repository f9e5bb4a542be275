package events

// VerbWorkflows lists workflows and their inputs: ListWorkflows → Workflows.
const VerbWorkflows = "workflow.list"

// ListWorkflows lists the active workflows that the caller may read.
type ListWorkflows struct {
	Workflow string `json:"workflow,omitempty" validate:"max=200"` // only this workflow. If the caller may not start it, the response includes the reason
}

// Workflows lists workflows by name.
type Workflows struct {
	Workflows []WorkflowView `json:"workflows"` // the workflows that the caller may read, sorted by name
}

// WorkflowView describes a workflow for users who want to start a run.
type WorkflowView struct {
	Name        string      `json:"name"`
	Description string      `json:"description,omitempty"` // description from its definition
	Digest      string      `json:"digest"`                // digest of the definition
	Start       bool        `json:"start"`                 // whether the caller may start a run of it
	WhyNot      string      `json:"whyNot,omitempty"`      // why the caller may not start it; set only if one workflow was requested
	Inputs      []InputView `json:"inputs,omitempty"`      // its inputs, in the order of the file
}

// InputView is an input of a workflow. It is required unless it has a default.
type InputView struct {
	Name        string `json:"name"`
	Type        string `json:"type"`                  // string, int, double, bool, duration, timestamp, any, list(T) or map(T)
	Pattern     string `json:"pattern,omitempty"`     // an RE2 expression that a string must match
	Enum        []any  `json:"enum,omitempty"`        // the allowed values
	Default     any    `json:"default,omitempty"`     // the default value
	Secret      bool   `json:"secret,omitempty"`      // whether the input is secret, so that only tasks receive its value
	Description string `json:"description,omitempty"` // description from the workflow
}
