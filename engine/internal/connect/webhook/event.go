package webhook

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Types of events. Those of dev.cdevents are of the specification CDEvents 0.5,
// the others are custom ones as it wants them.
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

// Custom is what triggers read under customData, with the same names for every
// forge. A field that a forge does not tell is missing, so that a condition on it
// fails instead of passing.
type Custom struct {
	Forge      string   `json:"forge"`
	Repository string   `json:"repository"`       // "acme/checkout"
	URL        string   `json:"url,omitempty"`    // to clone it
	Branch     string   `json:"branch,omitempty"` // that was pushed to, or that a change is for
	Tag        string   `json:"tag,omitempty"`
	Commit     string   `json:"commit,omitempty"`
	SHA        string   `json:"sha,omitempty"`    // the same as Commit, as triggers have read it before there were connections
	Author     string   `json:"author,omitempty"` // e-mail address of the commit's author
	User       string   `json:"user,omitempty"`   // login of who did it
	Title      string   `json:"title,omitempty"`
	Link       string   `json:"link,omitempty"`  // to a page about it
	Paths      []string `json:"paths,omitzero"`  // changed files; nil where not all are known
	Number     int64    `json:"number,omitzero"` // of the change or issue
	From       string   `json:"from,omitempty"`  // branch that a change comes from
	Fork       *bool    `json:"fork,omitempty"`  // whether that is in another repository
	Text       string   `json:"text,omitempty"`  // of a comment
	Verdict    string   `json:"verdict,omitempty"`
	Prerelease *bool    `json:"prerelease,omitempty"`
}

// Event is something that has happened at a forge.
type Event struct {
	Type    string
	ID      string // where the delivery's does not recognise a repetition
	Subject string // what it is about, within the repository
	Page    string // of the repository
	At      time.Time
	Custom

	run     *ciRun
	missing missing
}

// missing is what a forge did not send, and can be asked for.
type missing struct {
	ref      string // whose commit is wanted: a tag, or the beginning of a hash
	from, to string // commits between which files have changed
	head     int64  // the change whose newest commit and branches are wanted
	change   int64  // the change whose files are wanted
	files    int    // how many these are, where that is known
}

// ciRun is what CDEvents says of a run of a CI system.
type ciRun struct {
	Name    string `json:"pipelineName"`
	URI     string `json:"uri"`
	Outcome string `json:"outcome,omitempty"`
}

// Limits of what is copied into an event, so that it stays below events.MaxEventSize.
const (
	maxTitle = 500
	maxText  = 16 << 10
	maxPaths = 160 << 10
)

// Messages gives the events of a delivery as they are published.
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

// message is the event as a CDEvent in a CloudEvent.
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
	e.Title, e.Text = clip(e.Title, maxTitle), clip(e.Text, maxText)
	if !strings.Contains(e.Author, "@") { // GitLab hides some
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
		e.Paths = nil
	}
}

func clip(text string, most int) string {
	return strings.ToValidUTF8(text[:min(len(text), most)], "")
}

// ref sets the branch or tag that a full name of Git means; false for others,
// such as notes.
func (e *Event) ref(name string) bool {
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

// none reports whether a commit is the one of forty zeros that stands for none.
func none(commit string) bool { return strings.Trim(commit, "0") == "" }

// moved gives the events of a ref that has gone from one commit to another; e has
// all but the types.
func moved(e Event, before, after string) []Event {
	if before == after { // the test of a webhook
		return nil
	}
	pushed := e
	pushed.Type, e.Paths, e.missing = BranchPushed, nil, missing{}
	switch {
	case none(after) && e.Tag != "":
		e.Type, e.Commit = TagDeleted, ""
	case none(after):
		e.Type, e.Commit = BranchDeleted, ""
	case e.Tag != "":
		e.Type = TagCreated
	case none(before):
		e.Type = BranchCreated
		return []Event{pushed, e}
	default:
		return []Event{pushed}
	}
	return []Event{e}
}

// layouts are how forges write times.
var layouts = []string{time.RFC3339, "2006-01-02 15:04:05 MST", "2006-01-02T15:04:05-0700", "2006-01-02 15:04:05 -0700"}

func when(text string) time.Time {
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t
		}
	}
	return time.Time{}
}

// preferTime replaces the event's time with a more exact one, if the provider sent it.
func (e *Event) preferTime(text string) {
	if at := when(text); !at.IsZero() {
		e.At = at
	}
}
