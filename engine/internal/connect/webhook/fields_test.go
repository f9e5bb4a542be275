package webhook

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/connect"
)

// readOne parses a webhook that must produce exactly one event.
func readOne(t *testing.T, kind, event, body string) Delivery {
	t.Helper()
	header := http.Header{}
	header.Set(senders[kind].events[0], event)
	d, err := Read(kind, header, []byte(body))
	if err != nil || len(d.Events) != 1 {
		t.Fatalf("%s %s: got %d events, %v", kind, event, len(d.Events), err)
	}
	return d
}

// formatFields lists those of the named customData fields that an event has.
func formatFields(e Event, names ...string) string {
	var fields map[string]any
	text, _ := json.Marshal(e.Custom)
	_ = json.Unmarshal(text, &fields)
	var list []string
	for _, name := range names {
		if v, ok := fields[name]; ok {
			list = append(list, fmt.Sprintf("%s=%v", name, v))
		}
	}
	return strings.Join(list, " ")
}

func TestRead_CIRunHasBranchOnlyForOwnBranch(t *testing.T) {
	actions := func(run string) string {
		return `{"action":"completed","workflow":{"name":"CI"},"repository":{"full_name":"acme/shop"},"workflow_run":{"conclusion":"success","head_branch":"main",` + run + `}}`
	}
	pipeline := func(run, change string) string {
		return `{"object_attributes":{"name":"CI","status":"success","ref":"main",` + run + `},"merge_request":` + change + `}`
	}
	const own, fork = `"head_repository":{"full_name":"acme/shop"}`, `"head_repository":{"full_name":"eve/shop"}`
	for _, c := range []struct{ kind, body, want string }{
		{connect.GitHub, actions(`"event":"push",` + own), "branch=main fork=false cause=push"},
		{connect.GitHub, actions(`"event":"schedule",` + own), "branch=main fork=false cause=schedule"},
		{connect.GitHub, actions(`"event":"release",` + own), "tag=main fork=false cause=other"},
		{connect.GitHub, actions(`"event":"pull_request","pull_requests":[{"number":7}],` + own), "from=main number=7 fork=false cause=mergeRequest"},
		{connect.GitHub, actions(`"event":"pull_request_target","pull_requests":[{"number":7}],` + fork), "from=main fork=true cause=mergeRequest"},
		{connect.GitHub, actions(`"event":"push","head_repository":null`), "from=main cause=push"},
		{connect.Gitea, actions(`"event":"push","path":"ci.yml@refs/heads/main"`), "branch=main fork=false cause=push"},
		{connect.Gitea, actions(`"event":"push","path":"ci.yml@refs/tags/main"`), "tag=main fork=false cause=push"},
		{connect.Gitea, actions(`"event":"pull_request","path":"ci.yml@refs/pull/7/head"`), "number=7 cause=mergeRequest"},
		{connect.Gitea, actions(`"event":"pull_request","path":"ci.yml@refs/heads/main"`), "cause=mergeRequest"},
		{connect.GitLab, pipeline(`"source":"web"`, "null"), "branch=main fork=false cause=manual"},
		{connect.GitLab, pipeline(`"source":"external_pull_request_event"`, "null"), "from=main cause=mergeRequest"},
		{connect.GitLab, pipeline(`"source":"parent_pipeline"`, "null"), "from=main cause=other"},
		{connect.GitLab, pipeline(`"source":"parent_pipeline","tag":true`, "null"), "from=main cause=other"},
		{connect.GitLab, pipeline(`"source":"parent_pipeline"`, `{"iid":7,"source_project_id":2,"target_project_id":1}`), "from=main number=7 fork=true cause=mergeRequest"},
	} {
		event := "workflow_run"
		if c.kind == connect.GitLab {
			event = "Pipeline Hook"
		}
		e := readOne(t, c.kind, event, c.body).Events[0]
		if got := formatFields(e, "branch", "tag", "from", "number", "fork", "cause"); got != c.want || e.run.Name != "CI" {
			t.Errorf("%s %s:\ngot %q named %q, want %q named CI", c.kind, c.body, got, e.run.Name, c.want)
		}
	}
}

func TestRead_GitLabChildPipelineHasItsOwnDefaultName(t *testing.T) {
	for source, want := range map[string]string{"push": "pipeline", "pipeline": "pipeline", "parent_pipeline": "child pipeline"} {
		e := readOne(t, connect.GitLab, "Pipeline Hook", `{"object_attributes":{"status":"success","ref":"main","source":"`+source+`"}}`).Events[0]
		if e.run.Name != want {
			t.Errorf("%s: named %q, want %q", source, e.run.Name, want)
		}
	}
}

func TestComplete_BitbucketStatusNeedsCommitOnBranch(t *testing.T) {
	const at = "GET repositories/acme/shop"
	for commit, want := range map[string]string{
		"tip":      "branch=main fork=false defaultBranch=main repositoryId={1}",
		"older":    "branch=main fork=false defaultBranch=main repositoryId={1}",
		"unmerged": "from=main defaultBranch=main repositoryId={1}",
		"foreign":  "from=main defaultBranch=main repositoryId={1}",
	} {
		s, _ := newFakeSite(connect.Bitbucket, "", map[string]string{at: `{"mainbranch":{"name":"main"}}`, at + "/refs/branches/main": `{"target":{"hash":"tip"}}`,
			at + "/commit/" + commit: `{"message":"Fix"}`, at + "/merge-base/older..tip": `{"hash":"older"}`, at + "/merge-base/unmerged..tip": `{"hash":"older"}`})
		d := readOne(t, connect.Bitbucket, "repo:commit_status_updated", `{"repository":{"full_name":"acme/shop","uuid":"{1}"},
			"commit_status":{"key":"ci","state":"SUCCESSFUL","refname":"main","links":{"commit":{"href":"commit/`+commit+`"}}}}`)
		if d.Events[0].Branch != "" {
			t.Errorf("%s: the branch is set before it is confirmed", commit)
		}
		err := s.Complete(t.Context(), &d)
		if got := formatFields(d.Events[0], "branch", "from", "fork", "defaultBranch", "repositoryId"); got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", commit, got, err, want)
		}
	}
}

func TestRead_PullRequestBranchAndFork(t *testing.T) {
	for request, want := range map[string]string{
		`"base_branch":"next","head_branch":"work","head_repo":{"full_name":"acme/shop"}`:          "branch=next from=work fork=false",
		`"base":{"ref":"main"},"head":{"ref":"work","repo":null}`:                                  "branch=main from=work fork=true",
		`"base":{"ref":"main"},"head":{"ref":"refs/pull/7/head","repo":{"full_name":"acme/shop"}}`: "branch=main from=refs/pull/7/head",
		`"number":7`: "",
	} {
		e := readOne(t, connect.Gitea, "pull_request", `{"action":"opened","repository":{"full_name":"acme/shop"},"pull_request":{`+request+`}}`).Events[0]
		if got := formatFields(e, "branch", "from", "fork"); got != want {
			t.Errorf("%s: got %q, want %q", request, got, want)
		}
	}
}

func TestRead_UnmarkedForcePushIsCompared(t *testing.T) {
	const push = `{"ref":"refs/heads/main","before":"a","after":"b","total_commits":1,"total_commits_count":1,"commits":[{"id":"b","modified":["docs/a.md"]}]}`
	for kind, event := range map[string]string{connect.GitLab: "Push Hook", connect.Gitea: "push"} {
		if e := readOne(t, kind, event, push).Events[0]; e.Paths != nil || e.missing.from != "a" || e.missing.to != "b" {
			t.Errorf("%s: paths %q, missing %+v", kind, e.Paths, e.missing)
		}
	}
}

func TestRead_GitHubReleaseHasOneEventPerStage(t *testing.T) {
	id := func(action string, prerelease bool) string {
		return readOne(t, connect.GitHub, "release", fmt.Sprintf(`{"action":%q,"release":{"id":1,"tag_name":"v1","prerelease":%t}}`, action, prerelease)).Events[0].ID
	}
	if id("published", false) != id("released", false) {
		t.Error("a regular release produces two events")
	}
	if id("published", true) == id("released", false) {
		t.Error("a promoted pre-release is dropped as a duplicate")
	}
}

func TestRead_DismissedReviewIsWithdrawn(t *testing.T) {
	if e := readOne(t, connect.GitHub, "pull_request_review", `{"action":"dismissed","review":{"state":"dismissed"},"pull_request":{"number":7}}`).Events[0]; e.Verdict != "withdrawn" {
		t.Errorf("verdict %q", e.Verdict)
	}
}
