package events

// PlanView is the result of a plan task: the changes that a deployment would make.
type PlanView struct {
	State       string          `json:"state"`             // path of the plan task, whose log has the full plan
	Environment string          `json:"environment"`       // the environment that the plan is for
	Digest      string          `json:"digest"`            // covers all changes, including hidden and truncated ones
	Created     int             `json:"created"`           // number of objects to create
	Updated     int             `json:"updated"`           // number of objects to update
	Deleted     int             `json:"deleted"`           // number of objects to delete
	Changes     []PlannedChange `json:"changes"`           // the changes, with deletions first
	Omitted     int             `json:"omitted,omitempty"` // number of changes that did not fit in changes
}

// PlannedChange is the effect of a deployment on one object.
type PlannedChange struct {
	Action    string `json:"action"`              // delete, create, update, run or keep
	Object    string `json:"object"`              // such as "Deployment shop/web"
	Diff      string `json:"diff,omitempty"`      // a unified diff, with secret values hidden
	Truncated bool   `json:"truncated,omitempty"` // the diff is incomplete; the task's log has all of it
}
