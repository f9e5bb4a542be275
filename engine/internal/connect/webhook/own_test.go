package webhook

import (
	"encoding/json"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

func TestMarkOwnCommits(t *testing.T) {
	quote := func(s string) string { text, _ := json.Marshal(s); return string(text) }
	own, title := quote("Deploy\n\nPenstock-Task: t 1.1 ours\n"), quote("Deploy "+forgeapi.TitleTag("ours"))
	push := func(rest string) string { return `{"ref":"refs/heads/main","before":"a","after":"b",` + rest + `}` }
	merged := func(rest string) string {
		return `{"action":"closed","repository":{"full_name":"a/b"},"pull_request":{"merged":true,"title":` + title + `,` + rest + `}}`
	}
	run := func(cause string) string {
		return `{"action":"completed","workflow_run":{"conclusion":"success","event":"` + cause + `","head_commit":{"message":` + own + `}}}`
	}
	labMerged := func(last string) string {
		return `{"object_attributes":{"action":"merge","title":` + title + `,"last_commit":{"message":` + last + `}}}`
	}
	for _, c := range []struct {
		kind, event, body string
		want              bool
	}{
		{connect.GitHub, "push", push(`"commits":[{"message":` + own + `}]`), true},
		{connect.GitHub, "push", push(`"commits":[{"message":` + title + `}]`), true},
		{connect.GitHub, "push", push(`"commits":[{"message":"Fix"},{"message":` + own + `}]`), false},
		{connect.GitHub, "push", push(`"forced":true,"commits":[{"message":` + own + `}]`), false},
		{connect.GitHub, "push", push(`"commits":[]`), false},
		{connect.GitHub, "push", `{"ref":"refs/tags/v1","before":"0","after":"b","commits":[{"message":` + own + `}]}`, false},
		{connect.GitHub, "pull_request", merged(`"commits":1`), true},
		{connect.GitHub, "pull_request", merged(`"commits":2`), false},
		{connect.GitHub, "pull_request", merged(`"head":{"repo":{"full_name":"eve/b"}}`), false},
		{connect.GitHub, "workflow_run", run("push"), true},
		{connect.GitHub, "workflow_run", run("schedule"), false},
		{connect.Gitea, "push", push(`"total_commits":1,"commits":[{"message":` + own + `}]`), true},
		{connect.Gitea, "push", push(`"total_commits":9,"commits":[{"message":` + own + `}]`), false},
		{connect.GitLab, "Push Hook", push(`"total_commits_count":1,"commits":[{"message":` + own + `}]`), true},
		{connect.GitLab, "Merge Request Hook", labMerged(own), true},
		{connect.GitLab, "Merge Request Hook", labMerged(`"Fix"`), false},
		{connect.GitLab, "Pipeline Hook", `{"object_attributes":{"status":"success","source":"push"},"commit":{"message":` + own + `}}`, true},
		{connect.Bitbucket, "repo:push", `{"push":{"changes":[{"old":{"target":{"hash":"a"}},"new":{"name":"main","target":{"hash":"b"}},"commits":[{"message":` + own + `}]}]}}`, true},
		{connect.Bitbucket, "pullrequest:fulfilled", `{"pullrequest":{"title":` + title + `}}`, true},
		{connect.Bitbucket, "repo:refs_changed", `{"changes":[{"ref":{"id":"refs/heads/main"},"fromHash":"a","toHash":"b"}],"toCommit":{"id":"b"},"commits":[{"message":` + own + `}]}`, true},
	} {
		d := readOne(t, c.kind, c.event, c.body)
		if d.MarkOwnCommits("ours"); d.Events[0].PenstockCommit != c.want {
			t.Errorf("%s %s %s: want %t", c.kind, c.event, c.body, c.want)
		}
	}

	d := readOne(t, connect.Gitea, "workflow_run", `{"action":"completed","repository":{"full_name":"a/b"},"workflow_run":{"conclusion":"success","event":"push","head_sha":"b"}}`)
	s, _ := newFakeSite(connect.Gitea, "https://git.acme.example", map[string]string{
		"GET repos/a/b/git/commits/b?stat=false&files=false&verification=false": `{"commit":{"message":` + own + `}}`})
	err := s.Complete(t.Context(), &d)
	if d.MarkOwnCommits("ours"); err != nil || !d.Events[0].PenstockCommit {
		t.Errorf("the Gitea run of an own commit is not marked: %v", err)
	}
}
