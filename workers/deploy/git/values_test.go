package git_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/registry"
)

var hub, _ = registry.DefaultHosts()

func withVersion(artifact, version string) map[string]any {
	with := deployInputs(artifact)
	with["env"] = map[string]any{"VERSION": version}
	return with
}

func TestValueKeepsItsForm(t *testing.T) {
	expand := strings.NewReplacer("OLD", v1[27:], "NEW", v2[27:], "SHOP", "registry.acme.example/shop").Replace
	for name, c := range map[string]struct{ file, at, value, artifact, want, err string }{
		"tag and digest":     {file: "tag: 1.4@OLD", at: "tag", artifact: "SHOP:1.5@NEW", want: "tag: 1.5@NEW"},
		"override":           {file: "images:\n- shop=SHOP@OLD", at: "images[0]", want: "images:\n- shop=SHOP@NEW"},
		"shared neighbors":   {file: "a: {image: &i proxy}\nb: {image: *i}\nc: {image: {repository: db}}\nimage: SHOP:1", want: "a: {image: &i proxy}\nb: {image: *i}\nc: {image: {repository: db}}\nimage: SHOP@NEW"},
		"Docker Hub":         {file: "image: acme/x:1", artifact: hub + "/acme/x@NEW", want: "image: " + hub + "/acme/x@NEW"},
		"missing digest":     {file: "images:\n- name: SHOP\n  newTag: v1", want: "images:\n- name: SHOP\n  newTag: v1\n  digest: NEW"},
		"artifact lacks tag": {file: "tag: 1.4@OLD", at: "tag", err: "has no tag"},
		"repository":         {file: "repository: SHOP", at: "repository", err: "neither a digest nor an image"},
		"tag next to image":  {file: "image: SHOP\ntag: v1", err: "in the key tag"},
		"other newName":      {file: "images:\n- {name: shop, newName: billing/shop, digest: OLD}", err: "is for the image billing/shop"},
		"empty variable":     {file: "tag: v1", at: "tag", value: "v$VERSION", err: "$VERSION is empty"},
	} {
		t.Run(name, func(t *testing.T) {
			cl := newCluster(t, map[string]string{file: expand(c.file) + "\n"})
			cl.target["at"], cl.target["value"] = c.at, c.value
			artifact := v2
			if c.artifact != "" {
				artifact = expand(c.artifact)
			}
			r := cl.do(t.Context(), cl.job(withVersion(artifact, "")))
			if c.err != "" {
				if !undone(r) || !strings.Contains(r.Error.Message, c.err) || cl.commits() != "1" {
					t.Errorf("%s %+v\n%s", r.Outcome, r.Error, cl.show(file))
				}
				return
			}
			if cl.show(file) != expand(c.want) {
				t.Fatalf("%+v\n%s", r.Error, cl.show(file))
			}
			if cl.mustDo(undo(artifact, r.Outputs["previous"].(string))); cl.show(file) != expand(c.file) {
				t.Errorf("after the rollback:\n%s", cl.show(file))
			}
		})
	}
}

func TestAlso_SetsAndRestoresAllValues(t *testing.T) {
	for _, layout := range []string{"unnamed", "named", "merge request"} {
		t.Run(layout, func(t *testing.T) {
			var c *cluster
			if layout == "merge request" {
				f := newFakeGitHub(t)
				f.onPoll, c = f.mergeAsIs, f.cluster
				delete(c.target, "live")
			} else {
				c = newCluster(t, map[string]string{file: kustomization})
			}
			c.push(map[string]string{file: "image:\n  tag: v0\n", "Chart.yaml": "name: shop\n"})
			settings, inputs := c.target, func(with map[string]any) map[string]any { return with }
			if layout == "named" {
				settings = map[string]any{}
				c.target["artifacts"] = map[string]any{"web": settings}
				inputs = func(with map[string]any) map[string]any {
					if with["artifact"] != "" {
						with["artifacts"] = map[string]any{"web": with["artifact"]}
					}
					return with
				}
			}
			settings["at"], settings["create"] = "image.digest", true
			settings["also"] = []any{map[string]any{"at": "image.tag", "value": "v$VERSION"}, map[string]any{"file": "Chart.yaml", "at": "appVersion", "value": "$VERSION", "create": true}}
			both := func() string { return c.show(file) + "\n" + c.show("Chart.yaml") }
			initial := both()
			c.mustDo(inputs(withVersion(v1, "1.10")))
			first := both()
			if first != "image:\n  tag: v1.10\n  digest: "+v1[27:]+"\nname: shop\nappVersion: \"1.10\"" {
				t.Fatal(first)
			}
			if r := c.mustDo(inputs(withVersion(v2, "1.11"))); r.Outputs["previous"] != v1 {
				t.Errorf("%v", r.Outputs)
			}
			if c.mustDo(inputs(undo(v2, v1))); both() != first {
				t.Fatal(both())
			}
			c.push(map[string]string{"Chart.yaml": "name: shop\nappVersion: hotfix\n"})
			if r := c.do(t.Context(), c.job(undo(v1, ""))); r.Error == nil || r.Error.Code != deploy.CodeNotOurs {
				t.Fatalf("a rollback after a manual change: %s %+v", r.Outcome, r.Error)
			}
			c.push(map[string]string{"Chart.yaml": "name: shop\nappVersion: \"1.10\"\n"})
			if c.mustDo(undo(v1, "")); both() != initial {
				t.Fatal(both())
			}
		})
	}
}

func TestUndo_DeploymentWithoutCommitChangesNothing(t *testing.T) {
	c := newCluster(t, map[string]string{file: "tag: v0\n"})
	c.target["at"], c.target["value"] = "tag", "$VERSION"
	c.mustDo(withVersion(v1, "v1"))
	job := c.job(undo(v1, v1))
	job.Run = "run-2"
	if r := c.do(t.Context(), job); r.Outcome != events.Succeeded || c.show(file) != "tag: v1" {
		t.Errorf("%+v\n%s", r.Error, c.show(file))
	}
}

func TestLive_ResponseThatMatchedBeforeTheCommit(t *testing.T) {
	c := newCluster(t, map[string]string{file: "tag: v1\n"})
	var running atomic.Value
	running.Store("v1")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"running": %q, "latest": "v2"}`, running.Load())
	}))
	defer server.Close()
	c.target["at"], c.target["value"], c.target["live"] = "tag", "$VERSION", map[string]any{"url": server.URL}
	c.target["also"] = []any{map[string]any{"at": "digest", "create": true}}
	deployUntilWaiting := func(ctx context.Context, then func()) events.Result {
		job := c.job(withVersion(v2, "v2"))
		job.Progress = func(line string) {
			if strings.Contains(line, "still contains v1") {
				then()
			}
		}
		return c.do(ctx, job)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	if r := deployUntilWaiting(ctx, func() { cancel(workers.ErrTimeout) }); !undone(r) || c.show(file) != "tag: v1" {
		t.Fatalf("%s %+v\n%s", r.Outcome, r.Error, c.show(file))
	}
	if r := deployUntilWaiting(t.Context(), func() { running.Store("v2") }); r.Outcome != events.Succeeded {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
}
