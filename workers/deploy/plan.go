package deploy

import (
	"context"

	"github.com/penstock-cd/penstock/workers"
)

// Planner is a Driver that can predict what a deployment changes. Its Deploy method
// must fail with CodePlanChanged, before it changes anything, if Request.Plan is set
// and the deployment's plan has another digest.
type Planner interface {
	// Plan returns the changes that deploying r would make, and changes nothing. It does
	// not use r.Values or r.Fence.
	Plan(ctx context.Context, r Request, from workers.Artifacts, to Reporter) (Plan, error)
}

// CodePlanChanged is the error code of a deployment that no longer matches its plan.
const CodePlanChanged = "plan_changed"

// Plan lists the changes that a deployment would make.
type Plan struct {
	Digest  string   `json:"digest"` // covers all changes, including hidden values
	Changes []Change `json:"changes"`
}

// Change is the effect of a deployment on one object.
type Change struct {
	Action string `json:"action"`         // one of the Change constants
	Object string `json:"object"`         // such as "Deployment shop/web"
	Diff   string `json:"diff,omitempty"` // a unified diff, with secret values hidden
}

// Values of Change.Action.
const (
	ChangeCreate = "create"
	ChangeUpdate = "update"
	ChangeDelete = "delete"
	ChangeRun    = "run"  // a Job or hook runs
	ChangeKeep   = "keep" // the object leaves the manifests but is not deleted
)
