//go:build unix

package command_test

import (
	"context"
	"io"
	"log"
	"maps"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// pairScript installs the artifacts web and worker. If an artifact has the content
// "bad", the script fails after installing it.
const pairScript = `cd "$SITE"
if [ "$PENSTOCK_ACTION" = status ]; then
	printf '{"artifacts": {"web": "%s", "worker": "%s"}}\n' "$(cat web.id 2>/dev/null)" "$(cat worker.id 2>/dev/null)"
	exit
fi
echo "$PENSTOCK_REDEPLOY $PENSTOCK_PREVIOUS_WORKER" > last
echo "$PENSTOCK_ARTIFACT_WEB" > web.id; cat "${PENSTOCK_FILE_WEB:-/dev/null}" > web
echo "$PENSTOCK_ARTIFACT_WORKER" > worker.id; cat "${PENSTOCK_FILE_WORKER:-/dev/null}" > worker
! grep -q bad web worker
`

type pair struct{ *site }

func newPair(t *testing.T, commands ...string) pair {
	t.Parallel()
	p := pair{newSite(t, commands...)}
	p.write("tool.sh", pairScript)
	return p
}

func (p pair) write(name, text string) {
	if err := os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o600); err != nil {
		p.Fatal(err)
	}
}

func (p pair) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(p.dir, name))
	return strings.TrimSpace(string(text))
}

func (p pair) digest(content string) string {
	digest, _, err := p.artifacts.Put(p.Context(), content, strings.NewReader(content))
	if err != nil {
		p.Fatal(err)
	}
	return digest
}

// with returns the task inputs that deploy the named artifacts web and worker. The
// task's primary artifact is always web.
func (p pair) with(web, worker string) map[string]any {
	artifacts := map[string]any{"web": p.digest(web)}
	if worker != "" {
		artifacts["worker"] = p.digest(worker)
	}
	return map[string]any{"strategy": "recreate", "artifact": p.digest(web), "artifacts": artifacts}
}

func (p pair) undo(gone, web, worker string) map[string]any {
	with := p.with(web, worker)
	with["undo"] = p.digest(gone)
	return with
}

func (p pair) wantInstalled(want string) {
	p.Helper()
	if got := strings.TrimSpace(p.read("web") + " " + p.read("worker")); got != want {
		p.Fatalf("installed: %q, want %q", got, want)
	}
}

func TestNamedArtifacts(t *testing.T) {
	for _, commands := range [][]string{{"apply", "undo", "status"}, {"apply", "undo"}} {
		t.Run(strings.Join(commands, " "), func(t *testing.T) {
			p := newPair(t, commands...)
			p.mustDo(p.with("web1", ""))
			p.mustDo(p.with("web1", "worker1"))
			p.mustDo(p.with("web1", "worker2"))
			p.wantInstalled("web1 worker2")
			if got := p.read("last"); got != p.digest("worker1") {
				t.Errorf("PENSTOCK_PREVIOUS_WORKER is %q", got)
			}
			if r := p.do(t.Context(), p.job(p.with("web1", "bad"))); !undone(r) || r.Facts[events.FactServed] != true {
				t.Errorf("%s %v", r.Outcome, r.Facts)
			}
			p.wantInstalled("web1 worker2")
			if r := p.do(t.Context(), p.job(p.undo("web9", "web1", "worker1"))); r.Error == nil || r.Error.Code != deploy.CodeNotOurs {
				t.Errorf("an undo of what is not there: %s %+v", r.Outcome, r.Error)
			}
			for range 2 {
				p.mustDo(p.undo("web1", "web1", "worker1"))
				p.wantInstalled("web1 worker1")
			}
			for range 2 {
				p.mustDo(p.undo("worker1", "web1", ""))
				p.wantInstalled("web1")
			}
		})
	}
}

func TestNamedArtifacts_SettleOnAnotherHost(t *testing.T) {
	p := newPair(t, "apply", "status")
	p.mustDo(p.with("web1", "worker1"))
	p.stateDir = t.TempDir()
	p.restart()
	settle := func(with map[string]any) events.Result {
		with = maps.Clone(with)
		with["attempt"] = "lost"
		job := p.job(with)
		job.Mode = events.ModeStatus
		return p.do(t.Context(), job)
	}
	if r := settle(p.with("web2", "worker2")); !undone(r) {
		t.Errorf("nothing was applied: %s %+v", r.Outcome, r.Error)
	}
	p.write("web.id", p.digest("web2"))
	if r := settle(p.with("web2", "worker2")); r.Outcome != events.Inconclusive {
		t.Errorf("half of it was applied: %s %+v", r.Outcome, r.Error)
	}
}

func TestNamedArtifacts_StatusNeedsNames(t *testing.T) {
	p := newPair(t, "apply", "status")
	p.target["status"] = []any{"echo", `{"artifact": "` + v1 + `"}`}
	if r := p.do(t.Context(), p.job(p.with("web1", "worker1"))); !undone(r) || !strings.Contains(r.Error.Message, `{"artifacts": {"web": `) {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
	p.wantInstalled("")
}

func TestNamedArtifacts_ReportsWhatRuns(t *testing.T) {
	p := newPair(t, "apply", "status")
	p.mustDo(p.with("web1", "worker1"))
	p.write("worker.id", v2)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go p.driver.Guard(ctx)
	for len(p.driver.Targets()) == 0 && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	if got := p.driver.Targets(); len(got) != 1 || got[0].Artifact != p.digest("web1") || got[0].Named("web") != p.digest("web1") || got[0].Named("worker") != v2 {
		t.Errorf("%+v", got)
	}
}

func TestRedeploy(t *testing.T) {
	p := newPair(t, "apply", "status")
	p.mustDo(p.with("web1", ""))
	redeploy := func(kind string, with map[string]any) *workers.Job {
		job := p.job(with)
		job.Redeploy = kind
		return job
	}
	if r := p.do(t.Context(), redeploy(events.KindRestart, p.with("web1", ""))); r.Error != nil || p.read("last") != events.KindRestart {
		t.Errorf("PENSTOCK_REDEPLOY is %q: %+v", p.read("last"), r.Error)
	}
	p.mustDo(p.with("web2", ""))

	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	defer server.Close()
	repository, _ := name.NewRepository(strings.TrimPrefix(server.URL, "http://") + "/shop")
	if err := remote.Write(repository.Tag("new"), empty.Image); err != nil {
		t.Fatal(err)
	}
	image := func(digest string) map[string]any {
		return map[string]any{"strategy": "recreate", "artifacts": map[string]any{"web": repository.Digest(digest).String()}}
	}
	fileGone := redeploy(events.KindRollback, p.with("web1", ""))
	fileGone.Artifacts = workertest.NewArtifacts()
	for place, job := range map[string]*workers.Job{"the artifact store": fileGone, "registry": redeploy(events.KindRollback, image(events.ArtifactDigest(v1)))} {
		r := p.do(t.Context(), job)
		if !undone(r) || r.Error.Code != "artifact_unavailable" || r.Error.Retryable || !strings.Contains(r.Error.Message, "not found in "+place) {
			t.Errorf("%s: %s %+v", place, r.Outcome, r.Error)
		}
		p.wantInstalled("web2")
	}
	digest, _ := empty.Image.Digest()
	if r := p.do(t.Context(), redeploy(events.KindRollback, image(digest.String()))); r.Error != nil {
		t.Errorf("an image that exists: %+v", r.Error)
	}
}

func TestUnrelatedArtifactsKeyIsIgnored(t *testing.T) {
	t.Parallel()
	for _, unrelated := range []string{`["shop.zip"]`, `{"bundle": "shop.zip"}`} {
		s := newSite(t, "apply")
		s.target["status"] = []any{"echo", `{"artifact": "` + v1 + `", "artifacts": ` + unrelated + `}`}
		s.mustDo(deployInputs(v1))
	}
}
