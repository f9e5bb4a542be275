package webhook

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
)

func TestRead_Accounts(t *testing.T) {
	for _, c := range []struct{ kind, header, event, body, want string }{
		{connect.GitHub, "X-GitHub-Event", "pull_request", `{"action":"opened","repository":{"html_url":"https://github.com/a/b"},"sender":{"login":"li","id":7},"pull_request":{"number":1,"user":{"login":"ana","id":4711}}}`,
			"li github:7, ana github:4711"},
		{connect.GitHub, "X-GitHub-Event", "issue_comment", `{"action":"created","repository":{"html_url":"https://Git.acme.example/a/b"},"sender":{"login":"li","id":7},"issue":{"pull_request":{},"user":{"login":"ana","id":8}}}`,
			"li github:git.acme.example/7, ana github:git.acme.example/8"},
		{connect.GitHub, "X-GitHub-Event", "issue_comment", `{"action":"created","sender":{"login":"li","id":7},"issue":{"user":{"login":"ana","id":8}}}`, "li github:7,  "},
		{connect.Gitea, "X-Gitea-Event", "pull_request", `{"action":"opened","repository":{"html_url":"https://git.acme.example:3000/a/b"},"sender":{"login":"Ghost","id":-1},"pull_request":{"number":1,"user":{"login":"ana","id":2}}}`,
			"Ghost , ana gitea:git.acme.example/2"},
		{connect.GitLab, "X-Gitlab-Event", "Merge Request Hook", `{"object_kind":"merge_request","project":{"web_url":"https://gitlab.com/a/b"},"user":{"username":"li","id":7},"object_attributes":{"action":"open","author_id":8}}`,
			"li gitlab:7,  gitlab:8"},
		{connect.GitLab, "X-Gitlab-Event", "Note Hook", `{"object_kind":"note","user":{"username":"li","id":7},"object_attributes":{"author_id":7},"merge_request":{"iid":1,"author_id":8}}`, "li gitlab:7,  gitlab:8"},
		{connect.Bitbucket, "X-Event-Key", "pullrequest:created", `{"actor":{"nickname":"ana","account_id":"712020:a"},"pullrequest":{"id":1,"author":{"nickname":"ana","account_id":"712020:b"}}}`,
			"712020:a bitbucket:712020:a, 712020:b bitbucket:712020:b"},
		{connect.Bitbucket, "X-Event-Key", "pr:opened", `{"actor":{"name":"li","id":7},"pullRequest":{"id":1,"author":{"user":{"name":"ana","id":8}},"toRef":{"repository":{"links":{"self":[{"href":"https://git.acme.example/x"}]}}}}}`,
			"li bitbucket:git.acme.example/7, ana bitbucket:git.acme.example/8"},
	} {
		header := http.Header{}
		header.Set(c.header, c.event)
		d, err := Read(c.kind, header, []byte(c.body))
		if err != nil || len(d.Events) != 1 {
			t.Fatalf("%s %s: %v, %v", c.kind, c.event, d, err)
		}
		e := d.Events[0]
		if got := fmt.Sprintf("%s %s, %s %s", e.User, e.UserID, e.OpenedBy, e.OpenedByID); got != c.want {
			t.Errorf("%s %s: %q, want %q", c.kind, c.event, got, c.want)
		}
	}
}

func TestComplete_WithholdsCommitThatMayBeNewer(t *testing.T) {
	at := time.Now().Add(-time.Hour).Truncate(time.Second)
	before, same, after := at.Add(-time.Hour).Format(time.RFC3339), at.Format(time.RFC3339), at.Add(10*time.Minute).Format(time.RFC3339)
	comment := Event{Type: CommentCreated, At: at, missing: missing{head: 7}}
	release := Event{Type: ReleaseCreated, At: at, missing: missing{ref: "v1"}}
	for name, c := range map[string]struct {
		event               Event
		updated, repository string
		want                string
	}{
		"comment is the last update":   {comment, same, `{"pushed_at":"` + after + `"}`, "1f2e"},
		"later comment, no push":       {comment, after, `{"pushed_at":"` + before + `"}`, "1f2e"},
		"later comment on Gitea":       {comment, after, `{"updated_at":"` + before + `"}`, "1f2e"},
		"push after the comment":       {comment, after, `{"pushed_at":"` + after + `","updated_at":"` + before + `"}`, ""},
		"no times":                     {comment, "", `null`, ""},
		"late release, no push":        {release, "", `{"pushed_at":"` + same + `"}`, "1f2e"},
		"late release, push since":     {release, "", `{"pushed_at":"` + after + `"}`, ""},
		"release that arrives in time": {Event{Type: ReleaseCreated, At: time.Now().Add(time.Hour), missing: release.missing}, "", `null`, "1f2e"},
	} {
		s, _ := newFakeSite(connect.GitHub, "", map[string]string{"GET repos/acme/shop": c.repository, "GET repos/acme/shop/commits/tags/v1": `{"sha":"1f2e"}`,
			"GET repos/acme/shop/pulls/7": `{"updated_at":"` + c.updated + `","head":{"sha":"1f2e","repo":` + c.repository + `}}`})
		c.event.Repository = "acme/shop"
		d := Delivery{Events: []Event{c.event}}
		err := s.Complete(t.Context(), &d)
		if e := d.Events[0]; err != nil || e.Commit != c.want || (e.CommitUnknown == "") != (c.want != "") {
			t.Errorf("%s: commit %q (%s), want %q; %v", name, e.Commit, e.CommitUnknown, c.want, err)
		}
	}
}
