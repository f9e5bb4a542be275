package webhook

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// Event types. Those under dev.cdevents are defined by CDEvents 0.5; the others
// follow its convention for custom types.
const (
	BranchPushed    = "dev.cdeventsx.penstock-branch.pushed.0.1.0"
	BranchCreated   = "dev.cdevents.branch.created.0.3.0"
	BranchDeleted   = "dev.cdevents.branch.deleted.0.3.0"
	TagCreated      = "dev.cdeventsx.penstock-tag.created.0.1.0"
	TagDeleted      = "dev.cdeventsx.penstock-tag.deleted.0.1.0"
	ReleaseCreated  = "dev.cdeventsx.penstock-release.published.0.1.0"
	CommentCreated  = "dev.cdeventsx.penstock-comment.created.0.1.0"
	ChangeCreated   = "dev.cdevents.change.created.0.4.0"
	ChangeUpdated   = "dev.cdevents.change.updated.0.3.0"
	ChangeReviewed  = "dev.cdevents.change.reviewed.0.3.0"
	ChangeMerged    = "dev.cdevents.change.merged.0.3.0"
	ChangeAbandoned = "dev.cdevents.change.abandoned.0.3.0"
	RunQueued       = "dev.cdevents.pipelinerun.queued.0.3.0"
	RunStarted      = "dev.cdevents.pipelinerun.started.0.3.0"
	RunFinished     = "dev.cdevents.pipelinerun.finished.0.3.0"
)

const cdeventsVersion = "0.5.1"

// Custom holds the fields that triggers read under customData, with the same names
// for every provider. A field that a provider does not supply is omitted, so a
// condition on it fails instead of passing.
type Custom struct {
	Forge      string   `json:"forge"`
	Repository string   `json:"repository"`       // "acme/checkout"
	URL        string   `json:"url,omitempty"`    // clone URL
	Branch     string   `json:"branch,omitempty"` // the pushed branch, or the target of a change
	Tag        string   `json:"tag,omitempty"`
	Commit     string   `json:"commit,omitempty"`
	SHA        string   `json:"sha,omitempty"`    // alias of Commit for triggers that predate connections
	Author     string   `json:"author,omitempty"` // e-mail address of the commit's author
	User       string   `json:"user,omitempty"`   // login of the user who caused the event
	Title      string   `json:"title,omitempty"`
	Link       string   `json:"link,omitempty"`  // web URL of the subject
	Paths      []string `json:"paths,omitzero"`  // changed files; nil unless all are known
	Number     int64    `json:"number,omitzero"` // number of the merge request or issue
	From       string   `json:"from,omitempty"`  // source branch of a change
	Fork       *bool    `json:"fork,omitempty"`  // whether the commit comes from another repository; nil if unknown
	Text       string   `json:"text,omitempty"`  // text of a comment
	Verdict    string   `json:"verdict,omitempty"`
	Prerelease *bool    `json:"prerelease,omitempty"`

	RepositoryID  string `json:"repositoryId,omitempty"` // the provider's ID, which survives a rename
	DefaultBranch string `json:"defaultBranch,omitempty"`
	Cause         string `json:"cause,omitempty"` // what started a CI run

	UserID        string `json:"userId,omitempty"`        // account of User, as an identity in Roles: "github:4711"
	OpenedBy      string `json:"openedBy,omitempty"`      // login of the user who opened the merge request
	OpenedByID    string `json:"openedById,omitempty"`    // account of OpenedBy
	CommitUnknown string `json:"commitUnknown,omitempty"` // why Commit is withheld

	PenstockCommit bool   `json:"penstockCommit,omitempty"` // the event concerns only this installation's deployment commits
	Incomplete     string `json:"incomplete,omitempty"`     // why fields that must be fetched are missing
}

// Event is a provider-independent event from a Git provider.
type Event struct {
	Type    string
	ID      string // set if the delivery ID cannot detect duplicates
	Subject string // identifies what the event is about within the repository, such as a commit
	Page    string // web URL of the repository
	At      time.Time
	Custom

	run     *ciRun
	missing missing

	messages []string      // messages of all commits that the event concerns; nil if unknown
	failed   []lookupError // queries of Complete that failed
}

// missing describes the fields that the provider did not send and that can be
// fetched.
type missing struct {
	ref      string // a tag or abbreviated hash to resolve to a commit
	from, to string // commits to compare for changed files
	head     int64  // merge request whose head commit and branches must be fetched
	change   int64  // merge request whose changed files must be fetched
	files    int    // number of files that the merge request changes, if known

	defaultBranch bool   // the repository's default branch must be fetched
	runBranch     string // branch that a CI run claims, which must contain its commit
	message       bool   // the commit's message must be fetched
}

// ciRun is the CDEvents subject content of a CI pipeline run.
type ciRun struct {
	Name    string `json:"pipelineName"`
	URI     string `json:"uri"`
	Outcome string `json:"outcome,omitempty"`
}

// Size limits that keep an event below events.MaxEventSize.
const (
	maxTitle = 500
	maxText  = 16 << 10
	maxPaths = 160 << 10
)

// Messages returns the events of a delivery in their published form.
func (d *Delivery) Messages(publisher string, now time.Time) ([]*events.Event, error) {
	list := make([]*events.Event, len(d.Events))
	for i := range d.Events {
		id := cmp.Or(d.Events[i].ID, d.ID)
		if i > 0 && d.Events[i].ID == "" {
			id = fmt.Sprintf("%s/%d", id, i)
		}
		var err error
		if list[i], err = d.Events[i].message(publisher, id, now); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// message returns the event as a CDEvent in a CloudEvent.
func (e *Event) message(publisher, id string, now time.Time) (*events.Event, error) {
	source := publisher + "/" + (&url.URL{Path: e.Repository}).EscapedPath()
	if e.At.IsZero() {
		e.At = now
	}
	at := e.At.UTC()
	e.trim()
	var content any = map[string]any{"repository": map[string]string{"id": e.Repository}}
	if e.run != nil {
		content = e.run
	}
	data, err := json.Marshal(map[string]any{
		"context":    map[string]any{"specversion": cdeventsVersion, "id": id, "source": source, "type": e.Type, "timestamp": at.Format(time.RFC3339Nano)},
		"subject":    map[string]any{"id": e.Subject, "source": cmp.Or(e.Page, source), "content": content},
		"customData": e.Custom, "customDataContentType": "application/json",
	})
	return &events.Event{ID: id, Source: source, Type: e.Type, Subject: e.Subject, Time: at, DataContentType: "application/json", Data: data}, err
}

func (e *Event) trim() {
	e.SHA = e.Commit
	e.Title, _, _ = strings.Cut(strings.TrimSpace(e.Title), "\n")
	e.Title, e.Text = render.TruncateBytes(e.Title, maxTitle), render.TruncateBytes(e.Text, maxText)
	if !strings.Contains(e.Author, "@") { // GitLab replaces some email addresses with a placeholder
		e.Author = ""
	}
	if e.Paths == nil {
		return
	}
	slices.Sort(e.Paths)
	e.Paths = slices.Compact(e.Paths)
	size := 0
	for _, p := range e.Paths {
		size += len(p) + 3
	}
	if size > maxPaths {
		e.Paths, e.Incomplete = nil, "the list of changed files is too large for an event"
	}
}

// setRef sets the branch or tag from a full ref name. It returns false for other
// refs, such as notes.
func (e *Event) setRef(name string) bool {
	var branch, tag bool
	if e.Branch, branch = strings.CutPrefix(name, "refs/heads/"); branch {
		e.Subject = e.Branch
		return true
	}
	e.Branch = ""
	if e.Tag, tag = strings.CutPrefix(name, "refs/tags/"); tag {
		e.Subject = e.Tag
		return true
	}
	e.Tag = ""
	return false
}

// isZeroCommit reports whether commit is the all-zero hash that means no commit.
func isZeroCommit(commit string) bool { return strings.Trim(commit, "0") == "" }

// refEvents returns the events for a ref that moved from one commit to another. e
// supplies all fields except the type.
func refEvents(e Event, before, after string) []Event {
	if before == after { // only a webhook test reports a ref that did not move
		return nil
	}
	e.Fork = new(false) // the ref is in this repository
	pushed := e
	pushed.Type, e.Paths, e.missing = BranchPushed, nil, missing{}
	switch {
	case isZeroCommit(after) && e.Tag != "":
		e.Type, e.Commit = TagDeleted, ""
	case isZeroCommit(after):
		e.Type, e.Commit = BranchDeleted, ""
	case e.Tag != "":
		e.Type = TagCreated
	case isZeroCommit(before):
		e.Type = BranchCreated
		return []Event{pushed, e}
	default:
		return []Event{pushed}
	}
	return []Event{e}
}

// numericID formats a provider's numeric ID, or returns "" if it is missing.
func numericID(id int64) string {
	if id == 0 {
		return ""
	}
	return strconv.FormatInt(id, 10)
}

// isFork compares the source and target repositories of a change by ID or name. It
// returns nil if either is unknown.
func isFork(source, target string) *bool {
	if source == "" || target == "" {
		return nil
	}
	return new(source != target)
}

// timeLayouts lists the time formats that providers use.
var timeLayouts = []string{time.RFC3339, "2006-01-02 15:04:05 MST", "2006-01-02T15:04:05-0700", "2006-01-02 15:04:05 -0700"}

func parseTime(text string) time.Time {
	for _, layout := range timeLayouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t
		}
	}
	return time.Time{}
}

// preferTime replaces the event's time with a more exact one, if the provider sent it.
func (e *Event) preferTime(text string) {
	if at := parseTime(text); !at.IsZero() {
		e.At = at
	}
}
