package git_test

import (
	"context"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

const renderScript = `echo "kind: Pod"; echo "image: $PENSTOCK_ARTIFACT"`

func (c *cluster) renderWith(script string) {
	c.target["render"] = map[string]any{"commit": "main", "command": []any{"sh", "-c", script}}
}

func TestRender_WritesAndRestoresFile(t *testing.T) {
	for _, format := range []string{"sha1", "sha256"} {
		t.Run(format, func(t *testing.T) {
			c := newCluster(t, map[string]string{file: "", "render.sh": renderScript}, "--object-format="+format)
			c.renderWith("sh render.sh")
			c.target["live"] = map[string]any{"url": c.url}
			c.mustDo(deployInputs(v1))
			first := c.show(file)
			c.push(map[string]string{"render.sh": renderScript + "; echo 'new: true'"})
			job := c.job(deployInputs(v2))
			for _, r := range []events.Result{c.do(t.Context(), job), c.settleLost(job)} {
				if r.Outputs["previous"] != v1 || c.show(file) != "kind: Pod\nimage: "+v2+"\nnew: true" {
					t.Fatalf("%v %+v\n%s", r.Outputs, r.Error, c.show(file))
				}
			}
			c.renderWith("exit 1") // a rollback does not render
			if c.mustDo(undo(v2, v1)); c.show(file) != first {
				t.Fatal(c.show(file))
			}

			c.renderWith(renderScript)
			c.stuck.Store(true)
			ctx, cancel := context.WithCancelCause(t.Context())
			job = c.job(deployInputs(v2))
			job.Progress = func(line string) {
				if strings.Contains(line, "does not contain") {
					cancel(workers.ErrTimeout)
				}
			}
			if r := c.do(ctx, job); !undone(r) || c.show(file) != first {
				t.Fatalf("a failed live check: %s %+v\n%s", r.Outcome, r.Error, c.show(file))
			}
			c.push(map[string]string{file: "kind: Hotfix\n"})
			if r := c.do(t.Context(), c.job(undo(v1, ""))); r.Error == nil || r.Error.Code != deploy.CodeNotOurs {
				t.Errorf("a rollback after a manual change: %s %+v", r.Outcome, r.Error)
			}
		})
	}
}

func TestRender_MergeRequest(t *testing.T) {
	f := newFakeGitHub(t)
	f.onPoll = f.mergeAsIs
	f.renderWith(renderScript)
	if f.mustDo(deployInputs(v1)); f.show(file) != "kind: Pod\nimage: "+v1 {
		t.Error(f.show(file))
	}
	f.wantCleanedUp(1)
}

func TestRender_BadOutputIsNotCommitted(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization})
	for script, want := range map[string]string{
		"true": "has no Kubernetes object", "echo 'kind: [Pod'": "invalid YAML", "head -c 5000000 /dev/zero": "larger than",
		renderScript + "; echo 'no such chart' >&2; exit 1": "no such chart",
	} {
		c.renderWith(script)
		if r := c.do(t.Context(), c.job(deployInputs(v1))); !undone(r) || !strings.Contains(r.Error.Message, want) || c.commits() != "1" {
			t.Errorf("%s: %s %+v", script, r.Outcome, r.Error)
		}
	}
}
