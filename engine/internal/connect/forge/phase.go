package forge

import (
	"strings"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// phase is the state of a run or a deployment, reduced to the values that Git
// providers distinguish.
type phase string

const (
	waiting   phase = "waiting" // for approval, or to enter an environment
	working   phase = "working"
	succeeded phase = "succeeded"
	failed    phase = "failed"
	cancelled phase = "cancelled"
	undone    phase = "undone" // deployments only
)

func (p phase) final() bool { return p != waiting && p != working }

func phaseOf(r *events.RunView) phase {
	switch {
	case r.EndedAt == nil && r.Status == "waiting":
		return waiting
	case r.EndedAt == nil:
		return working
	}
	return ended(r.Outcome)
}

// outcomePhase returns the phase that corresponds to an outcome.
func ended(outcome string) phase {
	switch outcome {
	case events.Succeeded:
		return succeeded
	case events.Cancelled, events.Superseded:
		return cancelled
	}
	return failed
}

// stateNames maps phases to a provider's state values.
type words map[phase]string

// Commit status states, by provider.
var (
	gitHubStatus     = words{waiting: "pending", working: "pending", succeeded: "success", failed: "failure", cancelled: "error"}
	gitLabStatus     = words{waiting: "pending", working: "running", succeeded: "success", failed: "failed", cancelled: "canceled"}
	cloudStatus      = words{waiting: "INPROGRESS", working: "INPROGRESS", succeeded: "SUCCESSFUL", failed: "FAILED", cancelled: "STOPPED"}
	dataCenterStatus = words{waiting: "INPROGRESS", working: "INPROGRESS", succeeded: "SUCCESSFUL", failed: "FAILED", cancelled: "CANCELLED"}
)

// Deployment states, by provider. GitLab has no state for a waiting deployment.
var (
	gitHubDeployment     = words{waiting: "queued", working: "in_progress", succeeded: "success", failed: "failure", cancelled: "error", undone: "inactive"}
	gitLabDeployment     = words{working: "running", succeeded: "success", failed: "failed", cancelled: "canceled", undone: "canceled"}
	dataCenterDeployment = words{waiting: "PENDING", working: "IN_PROGRESS", succeeded: "SUCCESSFUL", failed: "FAILED", cancelled: "CANCELLED", undone: "ROLLED_BACK"}
)

// truncateLine returns text as one line of at most n characters, breaking at a word
// boundary if one is close.
func cut(text string, n int) string {
	text = forgeapi.Line(text, 10*n)
	if utf8.RuneCountInString(text) <= n {
		return text
	}
	short := string([]rune(text)[:n-1])
	if i := strings.LastIndexByte(short, ' '); i > len(short)/2 {
		short = short[:i]
	}
	return strings.TrimRight(short, " ,;:") + "…"
}

// newProvider returns the provider implementation for a client.
func forgeOf(c *Client) forge {
	switch {
	case c.Kind() == connect.GitHub:
		return gitHub{c}
	case c.Kind() == connect.GitLab:
		return gitLab{c}
	case c.Kind() == connect.Gitea:
		return gitea{gitHub{c}}
	case c.Cloud():
		return cloud{c}
	}
	return dataCenter{c}
}
