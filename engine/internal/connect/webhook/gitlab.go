package webhook

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

var gitLabEvents = map[string]parseFunc{"Push Hook": parseGitLabPush, "Tag Push Hook": parseGitLabPush, "Merge Request Hook": parseGitLabMergeRequest, "Note Hook": parseGitLabComment,
	"Release Hook": parseGitLabRelease, "Pipeline Hook": parseGitLabPipeline}

func labEvent(p forgeapi.Payload) Event {
	return Event{Page: p.Text("project.web_url"), Custom: Custom{RepositoryID: numericID(p.Int("project.id")), DefaultBranch: p.Text("project.default_branch"),
		Repository: p.Text("project.path_with_namespace"), URL: p.Text("project.git_http_url"),
		User: cmp.Or(p.Text("user_username"), p.Text("user.username"))}} // a push uses user_username
}

func parseGitLabPush(p forgeapi.Payload, _ string) []Event {
	e, before, after, commits := labEvent(p), p.Text("before"), p.Text("after"), p.List("commits")
	if !e.setRef(p.Text("ref")) {
		return nil
	}
	e.Commit, e.Paths = cmp.Or(p.Text("checkout_sha"), after), []string{}
	e.Link = e.Page + "/-/commit/" + e.Commit
	for _, c := range commits {
		if e.Paths = withFiles(e.Paths, c); c.Text("id") == e.Commit {
			e.Title, e.Author = c.Text("message"), c.Text("author.email")
		}
	}
	e.messages = commitMessages(commits)
	if int(p.Int("total_commits_count")) > len(commits) {
		e.Paths, e.messages = nil, nil
	}
	if !isZeroCommit(before) { // GitLab does not mark a force push, whose removed commits also change files
		e.Paths, e.missing = nil, missing{from: before, to: after}
	}
	return refEvents(e, before, after)
}

// labChange returns the fields common to all merge request events.
func labChange(p, c forgeapi.Payload) Event {
	e := labEvent(p)
	e.Number, e.Title, e.Link, e.At = c.Int("iid"), c.Text("title"), c.Text("url"), parseTime(c.Text("updated_at"))
	e.Subject = strconv.FormatInt(e.Number, 10)
	e.Branch, e.From, e.Fork = c.Text("target_branch"), c.Text("source_branch"), fromFork(c)
	e.Commit, e.Author = c.Text("last_commit.id"), c.Text("last_commit.author.email")
	e.missing, e.messages = missing{change: e.Number}, []string{e.Title, c.Text("last_commit.message")}
	return e
}

func fromFork(c forgeapi.Payload) *bool {
	return isFork(numericID(c.Int("source_project_id")), numericID(c.Int("target_project_id")))
}

func parseGitLabMergeRequest(p forgeapi.Payload, _ string) []Event {
	c := p.In("object_attributes")
	e := labChange(p, c)
	switch c.Text("action") {
	case "open":
		e.Type = ChangeCreated
	case "reopen":
		e.Type = ChangeUpdated
	case "update":
		changes := p.In("changes")
		if c.Text("oldrev") == "" && changes["title"] == nil && changes["description"] == nil && changes["target_branch"] == nil {
			return nil // ignore updates that change only labels, reviewers and similar metadata
		}
		e.Type = ChangeUpdated
	case "approved", "approval":
		e.Type, e.Verdict = ChangeReviewed, "approved"
	case "unapproved", "unapproval":
		e.Type, e.Verdict = ChangeReviewed, "withdrawn"
	case "merge":
		e.Type, e.Commit = ChangeMerged, cmp.Or(c.Text("merge_commit_sha"), c.Text("squash_commit_sha"), e.Commit) // a fast-forward has no merge commit
		e.preferTime(c.Text("merged_at"))
	case "close":
		e.Type = ChangeAbandoned
	default:
		return nil
	}
	return []Event{e}
}

func parseGitLabComment(p forgeapi.Payload, _ string) []Event {
	c := p.In("object_attributes")
	if action := c.Text("action"); c.Is("system") || action != "" && action != "create" {
		return nil
	}
	e, change, issue, commit := labEvent(p), p.In("merge_request"), p.In("issue"), p.In("commit")
	switch {
	case change != nil:
		e = labChange(p, change)
	case issue != nil:
		e.Number, e.Title, e.Subject = issue.Int("iid"), issue.Text("title"), strconv.FormatInt(issue.Int("iid"), 10)
	case commit != nil:
		e.Commit, e.Title, e.Subject = commit.Text("id"), commit.Text("message"), commit.Text("id")
	default:
		return nil // ignore comments on snippets
	}
	e.Type, e.Text, e.Link, e.At, e.missing = CommentCreated, c.Text("note"), c.Text("url"), parseTime(c.Text("created_at")), missing{}
	return []Event{e}
}

func parseGitLabRelease(p forgeapi.Payload, _ string) []Event {
	if p.Text("action") != "create" {
		return nil
	}
	e, tag := labEvent(p), p.Text("tag")
	e.Type, e.Subject, e.Tag, e.Title, e.Link, e.At = ReleaseCreated, tag, tag, cmp.Or(p.Text("name"), tag), p.Text("url"), parseTime(p.Text("released_at"))
	e.Commit, e.Author, e.Fork = p.Text("commit.id"), p.Text("commit.author.email"), new(false)
	return []Event{e}
}

var (
	labRuns     = map[string]string{"pending": RunQueued, "running": RunStarted, "success": RunFinished, "failed": RunFinished, "canceled": RunFinished}
	labOutcomes = map[string]string{"success": "success", "failed": "failure", "canceled": "cancel"}
)

// parseGitLabPipeline parses a pipeline event. A commit status from an external
// system, including Penstock, creates a pipeline with the source "external" or
// updates the existing one. That pipeline then finishes again, and a second event
// would retrigger the run that reported the status.
func parseGitLabPipeline(p forgeapi.Payload, _ string) []Event {
	r := p.In("object_attributes")
	id, status := r.Int("id"), r.Text("status")
	if labRuns[status] == "" || r.Text("source") == "external" {
		return nil
	}
	e := labEvent(p)
	e.Type, e.ID = labRuns[status], fmt.Sprintf("pipeline/%d/%s", id, status)
	child, name := r.Text("source") == "parent_pipeline", "pipeline"
	if child {
		name = "child pipeline"
	}
	e.run = &ciRun{Name: cmp.Or(r.Text("name"), name), URI: cmp.Or(r.Text("url"), fmt.Sprintf("%s/-/pipelines/%d", e.Page, id)), Outcome: labOutcomes[status]}
	e.Subject, e.Commit, e.Link, e.At = strconv.FormatInt(id, 10), r.Text("sha"), e.run.URI, parseTime(cmp.Or(r.Text("finished_at"), r.Text("created_at")))
	e.Title, e.Author, e.Cause = p.Text("commit.message"), p.Text("commit.author.email"), runCause(r.Text("source"))
	e.messages = []string{e.Title}
	switch ref, change := r.Text("ref"), p.In("merge_request"); {
	case change != nil || e.Cause == causeMergeRequest: // ref is the source branch, which a fork can name freely
		e.Cause, e.From, e.Number, e.Fork = causeMergeRequest, cmp.Or(change.Text("source_branch"), ref), change.Int("iid"), fromFork(change)
	case child: // its result says nothing about the branch or tag, because the parent can still fail
		e.From = ref
	case r.Is("tag"):
		e.Tag, e.Fork = ref, new(false)
	case e.Cause != "":
		e.Branch, e.Fork = ref, new(false)
	}
	return []Event{e}
}
