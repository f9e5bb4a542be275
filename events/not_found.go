package events

import "encoding/json"

// Kinds of object, the values of NotFound.Missing.
const (
	MissingArtifact    = "artifact"
	MissingChannel     = "channel"
	MissingConnection  = "connection"
	MissingCredential  = "credential"
	MissingDefinition  = "definition"
	MissingDeployment  = "deployment"
	MissingEnvironment = "environment"
	MissingEvent       = "event" // an incoming event
	MissingFlag        = "flag"
	MissingMark        = "mark"     // a mark on a bad artifact
	MissingOverride    = "override" // an emergency override
	MissingRecord      = "record"
	MissingRun         = "run"
	MissingService     = "service" // a value of the environment label "service"
	MissingSession     = "session"
	MissingSource      = "source" // a source of definitions
	MissingTemplate    = "template"
	MissingUser        = "user"
	MissingVerb        = "verb"
	MissingWebhook     = "webhook"
	MissingWorker      = "worker"
	MissingWorkflow    = "workflow"
)

// NotFound is the result of a request that failed with CodeNotFound.
type NotFound struct {
	Missing string `json:"missing"` // the kind of object that does not exist, such as run, workflow or environment
}

// Missing returns the kind of object that was not found, such as MissingRun. It
// returns "" for other responses, and if an older server does not name the kind.
func (a Answer) Missing() string {
	var result NotFound
	if a.Code != CodeNotFound || json.Unmarshal(a.Result, &result) != nil {
		return ""
	}
	return result.Missing
}
