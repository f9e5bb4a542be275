package webhook

import (
	"cmp"
	"fmt"
	"net/mail"
	"path"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// bitbucketParser returns the parser for an event of Bitbucket Cloud or Bitbucket
// Data Center, which use different names and payloads.
func bitbucketParser(event string) parseFunc {
	switch {
	case event == "repo:push":
		return parseCloudPush
	case event == "repo:refs_changed":
		return parseDataCenterPush
	case strings.HasPrefix(event, "repo:commit_status_"):
		return parseCloudStatus
	case cloudChanges[event] != "":
		return parseCloudPullRequest
	case centerChanges[event] != "":
		return parseDataCenterPullRequest
	}
	return nil
}

// cloudEvent returns the fields common to all Bitbucket Cloud events.
func cloudEvent(p forgeapi.Payload) Event {
	page := p.Text("repository.links.html.href")
	e := Event{Page: page, Custom: Custom{Repository: p.Text("repository.full_name"), User: cloudAccountID(p.In("actor"))}}
	e.RepositoryID, e.DefaultBranch = p.Text("repository.uuid"), p.Text("repository.mainbranch.name")
	if page != "" {
		e.URL = page + ".git"
	}
	return e
}

func parseCloudPush(p forgeapi.Payload, _ string) (all []Event) {
	for _, change := range p.List("push.changes") {
		all = append(all, cloudRefEvents(cloudEvent(p), change)...)
	}
	return all
}

func cloudRefEvents(e Event, change forgeapi.Payload) []Event {
	was, is := change.In("old"), change.In("new")
	before, after, ref := strings.Repeat("0", 40), strings.Repeat("0", 40), is
	if was != nil {
		before = was.Text("target.hash")
	}
	if is == nil {
		ref = was
	}
	if ref == nil {
		return nil
	}
	e.Subject, e.Branch = ref.Text("name"), ref.Text("name")
	if kind := ref.Text("type"); kind == "tag" || kind == "annotated_tag" {
		e.Branch, e.Tag = "", e.Subject
	}
	if is != nil {
		after = is.Text("target.hash")
		e.Commit, e.Title, e.Link = after, is.Text("target.message"), change.Text("links.html.href")
		if !change.Is("truncated") && !change.Is("forced") {
			e.messages = commitMessages(change.List("commits"))
		}
		if from, err := mail.ParseAddress(is.Text("target.author.raw")); err == nil {
			e.Author = from.Address
		}
	}
	if !isZeroCommit(before) {
		e.missing = missing{from: before, to: after}
	}
	return refEvents(e, before, after)
}

// cloudChanges maps Bitbucket Cloud pull request events to event types.
var cloudChanges = map[string]string{"pullrequest:created": ChangeCreated, "pullrequest:updated": ChangeUpdated, "pullrequest:fulfilled": ChangeMerged,
	"pullrequest:rejected": ChangeAbandoned, "pullrequest:approved": ChangeReviewed, "pullrequest:unapproved": ChangeReviewed,
	"pullrequest:changes_request_created": ChangeReviewed, "pullrequest:changes_request_removed": ChangeReviewed, "pullrequest:comment_created": CommentCreated}

func parseCloudPullRequest(p forgeapi.Payload, event string) []Event {
	e, c := cloudEvent(p), p.In("pullrequest")
	if c == nil {
		return nil
	}
	e.Type, e.Number, e.Title, e.Link, e.At = cloudChanges[event], c.Int("id"), c.Text("title"), c.Text("links.html.href"), parseTime(c.Text("updated_on"))
	e.Subject = strconv.FormatInt(e.Number, 10)
	e.Branch, e.From, e.Commit = c.Text("destination.branch.name"), c.Text("source.branch.name"), c.Text("source.commit.hash")
	e.Fork = isFork(c.Text("source.repository.full_name"), e.Repository)
	e.missing.change, e.messages = e.Number, []string{e.Title}
	switch what := strings.TrimPrefix(event, "pullrequest:"); what {
	case "comment_created":
		e.Text, e.Link, e.At = p.Text("comment.content.raw"), cmp.Or(p.Text("comment.links.html.href"), e.Link), parseTime(p.Text("comment.created_on"))
		e.missing.change = 0
	case "fulfilled":
		e.Commit = c.Text("merge_commit.hash")
	case "changes_request_created":
		e.Verdict = verdicts["changes_requested"]
	case "changes_request_removed":
		e.Verdict = "withdrawn"
	case "approved", "unapproved": // "rejected" closes a pull request and is not a review
		e.Verdict = verdicts[what]
	}
	e.missing.ref = e.Commit // Bitbucket Cloud abbreviates the hash, so it must be resolved
	return []Event{e}
}

var (
	cloudRuns     = map[string]string{"INPROGRESS": RunStarted, "SUCCESSFUL": RunFinished, "FAILED": RunFinished, "STOPPED": RunFinished}
	cloudOutcomes = map[string]string{"SUCCESSFUL": "success", "FAILED": "failure", "STOPPED": "cancel"}
)

// ownStatus is the key prefix of the statuses that Penstock reports.
const ownStatus = "penstock"

// parseCloudStatus parses a build status, which is how all CI systems report to
// Bitbucket. Penstock's own statuses are ignored so that they trigger nothing.
func parseCloudStatus(p forgeapi.Payload, _ string) []Event {
	s := p.In("commit_status")
	key, state := s.Text("key"), s.Text("state")
	if cloudRuns[state] == "" || strings.HasPrefix(key, ownStatus) {
		return nil
	}
	e := cloudEvent(p)
	// The status of a pull request has its source branch as refname, even for a fork.
	e.Commit, e.From, e.missing.runBranch = path.Base(s.Text("links.commit.href")), s.Text("refname"), s.Text("refname")
	e.missing.message = true
	e.Type, e.ID = cloudRuns[state], fmt.Sprintf("status/%s/%s/%s", e.Commit, key, state)
	e.run = &ciRun{Name: cmp.Or(s.Text("name"), key), URI: s.Text("url"), Outcome: cloudOutcomes[state]}
	e.Subject, e.Title, e.Link, e.At = key, s.Text("name"), s.Text("url"), parseTime(s.Text("updated_on"))
	return []Event{e}
}

// centerEvent returns the fields common to all Bitbucket Data Center events.
func centerEvent(p, repository forgeapi.Payload) Event {
	e := Event{At: parseTime(p.Text("date")), Custom: Custom{Repository: centerName(repository), User: p.Text("actor.name")}, Page: centerPage(repository)}
	e.RepositoryID = numericID(repository.Int("id"))
	for _, l := range repository.List("links.clone") {
		if strings.HasPrefix(l.Text("name"), "http") {
			e.URL = l.Text("href")
		}
	}
	return e
}

func centerName(repository forgeapi.Payload) string {
	return repository.Text("project.key") + "/" + repository.Text("slug")
}

// centerPage returns the web URL of a repository or pull request.
func centerPage(of forgeapi.Payload) string {
	for _, l := range of.List("links.self") {
		return l.Text("href")
	}
	return ""
}

// maxDataCenterCommits is how many commits of a push Bitbucket Data Center lists.
const maxDataCenterCommits = 5

func parseDataCenterPush(p forgeapi.Payload, _ string) (all []Event) {
	for _, c := range p.List("changes") {
		e, before, after := centerEvent(p, p.In("repository")), c.Text("fromHash"), c.Text("toHash")
		if !e.setRef(c.Text("ref.id")) {
			continue
		}
		e.Commit = after
		if p.Text("toCommit.id") == after {
			e.Title, e.Author = p.Text("toCommit.message"), p.Text("toCommit.author.emailAddress")
			if commits := p.List("commits"); len(commits) < maxDataCenterCommits {
				e.messages = commitMessages(commits)
			}
		}
		if !isZeroCommit(before) {
			e.missing = missing{from: before, to: after}
		}
		all = append(all, refEvents(e, before, after)...)
	}
	return all
}

// centerChanges maps Bitbucket Data Center pull request events to event types.
var centerChanges = map[string]string{"pr:opened": ChangeCreated, "pr:from_ref_updated": ChangeUpdated, "pr:modified": ChangeUpdated, "pr:merged": ChangeMerged,
	"pr:declined": ChangeAbandoned, "pr:deleted": ChangeAbandoned, "pr:comment:added": CommentCreated,
	"pr:reviewer:approved": ChangeReviewed, "pr:reviewer:unapproved": ChangeReviewed, "pr:reviewer:needs_work": ChangeReviewed}

func parseDataCenterPullRequest(p forgeapi.Payload, event string) []Event {
	c := p.In("pullRequest")
	if c == nil {
		return nil
	}
	e := centerEvent(p, c.In("toRef.repository"))
	e.Type, e.Number, e.Title, e.Link = centerChanges[event], c.Int("id"), c.Text("title"), centerPage(c)
	e.Subject = strconv.FormatInt(e.Number, 10)
	e.Branch, e.From, e.Commit = c.Text("toRef.displayId"), c.Text("fromRef.displayId"), c.Text("fromRef.latestCommit")
	if source := c.In("fromRef.repository"); source != nil {
		e.Fork = isFork(centerName(source), e.Repository)
	}
	e.missing.change, e.messages = e.Number, []string{e.Title}
	switch what := strings.TrimPrefix(event, "pr:"); what {
	case "comment:added":
		e.Text, e.missing = p.Text("comment.text"), missing{}
	case "merged":
		e.Commit = cmp.Or(c.Text("properties.mergeCommit.id"), e.Commit) // a fast-forward has no merge commit
	case "reviewer:needs_work":
		e.Verdict = verdicts["changes_requested"]
	default:
		e.Verdict = verdicts[strings.TrimPrefix(what, "reviewer:")]
	}
	return []Event{e}
}
