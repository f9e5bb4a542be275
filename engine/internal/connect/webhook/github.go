package webhook

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// Gitea and Forgejo send GitHub's payloads with a few additions. Gogs is not supported,
// but its similar payloads are read so that existing webhooks keep working.
var (
	gitHubEvents = map[string]parseFunc{"push": parseGitHubPush, "pull_request": parseGitHubPullRequest, "pull_request_review": parseGitHubReview, "release": parseGitHubRelease,
		"issue_comment": parseGitHubComment, "workflow_run": parseGitHubWorkflowRun}
	giteaEvents = map[string]parseFunc{"push": parseGiteaPush, "delete": parseGiteaDelete, "pull_request": parseGitHubPullRequest, "pull_request_approved": parseGitHubReview,
		"pull_request_rejected": parseGitHubReview, "release": parsePublishedRelease, "issue_comment": parseGitHubComment, "workflow_run": parseGiteaWorkflowRun}
)

// maxFiles is how many files of a commit GitHub lists.
const maxFiles = 3000

// withFiles appends the files of a commit to paths, or returns nil if the list is
// incomplete. GitLab uses the same format.
func withFiles(paths []string, commit forgeapi.Payload) []string {
	var own []string
	listed := false
	for _, name := range []string{"added", "modified", "removed"} {
		files, ok := commit.At(name).([]any)
		listed = listed || ok
		for _, f := range files {
			path, _ := f.(string)
			own = append(own, path)
		}
	}
	if paths == nil || !listed || len(own) >= maxFiles {
		return nil
	}
	return append(paths, own...)
}

// hubEvent returns the fields common to all GitHub events.
func hubEvent(p forgeapi.Payload) Event {
	return Event{Page: p.Text("repository.html_url"),
		Custom: Custom{RepositoryID: numericID(p.Int("repository.id")), DefaultBranch: p.Text("repository.default_branch"),
			Repository: p.Text("repository.full_name"), URL: p.Text("repository.clone_url"), User: p.Text("sender.login")}}
}

func parseGitHubPush(p forgeapi.Payload, _ string) []Event {
	e, before, after, commits := hubEvent(p), p.Text("before"), p.Text("after"), p.List("commits")
	if !e.setRef(p.Text("ref")) {
		return nil
	}
	e.Commit, e.Link, e.Paths = after, cmp.Or(p.Text("compare"), p.Text("compare_url")), []string{} // Gitea uses compare_url
	// Only GitHub sends the time of a push. A commit's own time is no substitute: an old
	// commit can be pushed later.
	if seconds := p.Int("repository.pushed_at"); seconds > 0 {
		e.At = time.Unix(seconds, 0)
	}
	// For an annotated tag, after is the tag object, not the commit.
	if head := p.In("head_commit"); head != nil {
		e.Commit, e.Title, e.Author = cmp.Or(head.Text("id"), e.Commit), head.Text("message"), head.Text("author.email")
	}
	for _, c := range commits {
		e.Paths = withFiles(e.Paths, c)
	}
	e.messages = commitMessages(commits)
	if len(commits) >= 2048 || int(p.Int("total_commits")) > len(commits) || p.Is("forced") { // the lists are incomplete if commits were omitted, or removed by a force push
		e.Paths, e.messages = nil, nil
	}
	if e.Paths == nil && !isZeroCommit(before) {
		e.missing = missing{from: before, to: after}
	}
	return refEvents(e, before, after)
}

// parseGiteaPush is like parseGitHubPush, but does not trust the listed files. Gitea
// does not mark a force push, and for a new branch it lists commits that already existed.
func parseGiteaPush(p forgeapi.Payload, event string) []Event {
	list := parseGitHubPush(p, event)
	for i := range list {
		e, from := &list[i], p.Text("before")
		if isZeroCommit(from) {
			from = e.DefaultBranch
		}
		switch {
		case e.Type != BranchPushed:
		case from != e.Branch:
			e.Paths, e.missing = nil, missing{from: from, to: p.Text("after")}
		case p["total_commits"] == nil: // the first push, with a list that may be truncated
			e.Paths = nil
		}
	}
	return list
}

// parseGiteaDelete handles only branches, because a push event already reports a
// deleted tag.
func parseGiteaDelete(p forgeapi.Payload, _ string) []Event {
	if p.Text("ref_type") != "branch" {
		return nil
	}
	e := hubEvent(p)
	e.Type, e.Subject, e.Branch, e.Fork = BranchDeleted, p.Text("ref"), p.Text("ref"), new(false)
	return []Event{e}
}

// hubChange returns the fields common to all pull request events.
func hubChange(p forgeapi.Payload) Event {
	e, c := hubEvent(p), p.In("pull_request")
	e.Number, e.Title, e.Link, e.At = cmp.Or(p.Int("number"), c.Int("number")), c.Text("title"), c.Text("html_url"), parseTime(c.Text("updated_at"))
	e.Subject = strconv.FormatInt(e.Number, 10)
	e.Branch, e.From, e.Commit = cmp.Or(c.Text("base.ref"), c.Text("base_branch")), cmp.Or(c.Text("head.ref"), c.Text("head_branch")), c.Text("head.sha") // Gogs uses base_branch and head_branch
	e.Fork = hubFork(c, e.Repository)
	if c.Int("commits") <= 1 { // Penstock's pull requests have one commit
		e.messages = []string{e.Title}
	}
	e.missing = missing{change: e.Number, files: int(c.Int("changed_files"))}
	return e
}

// hubFork reports whether a pull request comes from another repository, or returns nil
// if that is unknown.
func hubFork(c forgeapi.Payload, repository string) *bool {
	if source, sent := c.In("head")["repo"]; sent && source == nil { // the fork was deleted
		return new(true)
	}
	fork := isFork(cmp.Or(c.Text("head.repo.full_name"), c.Text("head_repo.full_name")), repository)
	if fork != nil && !*fork && strings.HasPrefix(c.Text("head.ref"), "refs/pull/") && !c.Is("merged") {
		return nil // on Gitea, any reader can open a pull request without a branch (AGit)
	}
	return fork
}

func parseGitHubPullRequest(p forgeapi.Payload, _ string) []Event {
	e, c := hubChange(p), p.In("pull_request")
	e.Type = map[string]string{"opened": ChangeCreated, "synchronize": ChangeUpdated, "synchronized": ChangeUpdated, "edited": ChangeUpdated,
		"reopened": ChangeUpdated, "closed": ChangeAbandoned}[p.Text("action")]
	if e.Type == ChangeAbandoned && c.Is("merged") {
		e.Type, e.Commit = ChangeMerged, c.Text("merge_commit_sha")
		e.preferTime(c.Text("merged_at"))
	}
	if c == nil || e.Type == "" {
		return nil
	}
	return []Event{e}
}

// verdicts maps the review states of providers to Penstock's verdicts.
var verdicts = map[string]string{"approved": "approved", "changes_requested": "changesRequested", "commented": "commented",
	"rejected": "changesRequested", "unapproved": "withdrawn"}

// parseGitHubReview reads the verdict from the review or, for Gitea, from the
// event name.
func parseGitHubReview(p forgeapi.Payload, event string) []Event {
	verdict := cmp.Or(verdicts[strings.TrimPrefix(event, "pull_request_")], verdicts[p.Text("review.state")])
	action := p.Text("action")
	if action == "dismissed" {
		verdict = "withdrawn"
	}
	if p.In("pull_request") == nil || action != "submitted" && action != "reviewed" && action != "dismissed" || verdict == "" {
		return nil
	}
	e := hubChange(p)
	e.Type, e.Verdict, e.Link = ChangeReviewed, verdict, cmp.Or(p.Text("review.html_url"), e.Link)
	if action != "dismissed" {
		e.preferTime(p.Text("review.submitted_at"))
	}
	return []Event{e}
}

// parseGitHubRelease also reads the action "released", which is all that GitHub sends
// when a pre-release is promoted. A regular release sends both actions, so the event ID
// comes from the release instead of the delivery.
func parseGitHubRelease(p forgeapi.Payload, _ string) []Event {
	action, r := p.Text("action"), p.In("release")
	if action != "published" && action != "released" {
		return nil
	}
	list := releaseEvents(p)
	for i := range list {
		if action == "released" { // a pre-release may be promoted long after it was published
			list[i].preferTime(r.Text("updated_at"))
		}
		list[i].ID = "release/" + digest(numericID(r.Int("id")), r.Text("tag_name"), r.Text("published_at"), strconv.FormatBool(r.Is("prerelease")))
		list[i].preferTime(r.Text("updated_at")) // a promotion can be long after the publication
	}
	return list
}

// parsePublishedRelease parses a Gitea release. Gitea reports a promoted pre-release
// like any other edit, so that produces no event.
func parsePublishedRelease(p forgeapi.Payload, _ string) []Event {
	if p.Text("action") != "published" {
		return nil
	}
	return releaseEvents(p)
}

func releaseEvents(p forgeapi.Payload) []Event {
	r := p.In("release")
	if r.Is("draft") {
		return nil
	}
	e, tag := hubEvent(p), r.Text("tag_name")
	e.Fork = new(false)
	e.Type, e.Subject, e.Tag, e.Title = ReleaseCreated, tag, tag, cmp.Or(r.Text("name"), tag)
	e.Link, e.At, e.Prerelease = r.Text("html_url"), parseTime(r.Text("published_at")), new(r.Is("prerelease"))
	e.missing = missing{ref: tag}
	return []Event{e}
}

func parseGitHubComment(p forgeapi.Payload, _ string) []Event {
	if p.Text("action") != "created" {
		return nil
	}
	e, c := hubEvent(p), p.In("comment")
	e.Type, e.Number, e.Title = CommentCreated, p.Int("issue.number"), p.Text("issue.title")
	e.Text, e.Link, e.At = c.Text("body"), c.Text("html_url"), parseTime(c.Text("created_at"))
	e.Subject = strconv.FormatInt(e.Number, 10)
	if p.At("issue.pull_request") != nil {
		e.missing = missing{head: e.Number}
	}
	return []Event{e}
}
