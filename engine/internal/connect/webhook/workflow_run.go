package webhook

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// Causes of CI runs.
const (
	causePush         = "push"
	causeMergeRequest = "mergeRequest"
	causeSchedule     = "schedule"
	causeManual       = "manual"
	causeOther        = "other"
)

// runCause converts a provider's name for what started a CI run. It returns "" if the
// provider sent none.
func runCause(name string) string {
	switch {
	case name == "", name == causePush, name == causeSchedule:
		return name
	case strings.HasPrefix(name, "pull_request"), name == "merge_request_event", name == "external_pull_request_event":
		return causeMergeRequest
	case name == "workflow_dispatch", name == "web":
		return causeManual
	}
	return causeOther
}

// outcomes maps the conclusions of providers to CDEvents outcomes. Others, such as
// skipped, produce no event because nothing ran to completion.
var outcomes = map[string]string{"success": "success", "neutral": "success", "failure": "failure", "cancelled": "cancel", "stale": "cancel",
	"timed_out": "error", "startup_failure": "error"}

// workflowRunEvent returns the fields common to GitHub and Gitea Actions runs, and
// reports whether the payload produces an event.
func workflowRunEvent(p forgeapi.Payload) (Event, bool) {
	r, e := p.In("workflow_run"), hubEvent(p)
	e.run = &ciRun{Name: cmp.Or(r.Text("name"), p.Text("workflow.name"), "workflow"), URI: r.Text("html_url")}
	e.Type = map[string]string{"requested": RunQueued, "in_progress": RunStarted, "completed": RunFinished}[p.Text("action")]
	if e.Type == RunFinished {
		e.run.Outcome = outcomes[r.Text("conclusion")]
	}
	e.Subject, e.Commit, e.Cause = strconv.FormatInt(r.Int("id"), 10), r.Text("head_sha"), runCause(r.Text("event"))
	e.Title, e.Link, e.At = cmp.Or(r.Text("display_title"), r.Text("head_commit.message")), r.Text("html_url"), parseTime(r.Text("updated_at"))
	e.Author = r.Text("head_commit.author.email")
	return e, e.Type != "" && (e.Type != RunFinished || e.run.Outcome != "")
}

// parseGitHubWorkflowRun sets the branch only for a run of this repository's own branch.
// For a pull request, head_branch is the source branch, which a fork can name freely.
func parseGitHubWorkflowRun(p forgeapi.Payload, _ string) []Event {
	e, ok := workflowRunEvent(p)
	if !ok {
		return nil
	}
	r := p.In("workflow_run")
	e.messages = []string{r.Text("head_commit.message")}
	e.Fork = isFork(r.Text("head_repository.full_name"), e.Repository)
	switch ref := r.Text("head_branch"); {
	case e.Cause == causeMergeRequest:
		e.From = ref
		if requests := r.List("pull_requests"); len(requests) == 1 && e.Fork != nil && !*e.Fork { // for a fork, the list does not have the run's pull request
			e.Number = requests[0].Int("number")
		}
	case e.Cause == "" || e.Fork == nil || *e.Fork:
		e.From = ref
	case r.Text("event") == "release":
		e.Tag = ref
	default:
		e.Branch = ref
	}
	return []Event{e}
}

// parseGiteaWorkflowRun reads the run's full ref from its path, such as
// "ci.yml@refs/heads/main". Gitea does not send the source repository of a pull request.
func parseGiteaWorkflowRun(p forgeapi.Payload, _ string) []Event {
	e, ok := workflowRunEvent(p)
	if !ok {
		return nil
	}
	r := p.In("workflow_run")
	e.missing.message = true
	if e.Type == RunFinished {
		e.preferTime(r.Text("completed_at"))
	}
	_, ref, _ := strings.Cut(r.Text("path"), "@refs/")
	switch kind, name, _ := strings.Cut(ref, "/"); {
	case kind == "pull":
		e.Cause = causeMergeRequest
		e.Number, _ = strconv.ParseInt(strings.TrimSuffix(name, "/head"), 10, 64) // an invalid number is omitted
	case e.Cause == "" || e.Cause == causeMergeRequest:
	case kind == "heads" && name == r.Text("head_branch"):
		e.Branch, e.Fork = name, new(false)
	case kind == "tags":
		e.Tag, e.Fork = name, new(false)
	}
	return []Event{e}
}
