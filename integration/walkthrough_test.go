package integration_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// walkthrough follows a page that starts its own server and worker, as a user with a
// new home directory would.
type walkthrough struct {
	*shellEnv
	page string
	home string
}

func newWalkthrough(t *testing.T, page string) *walkthrough {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		skipMissingDependency(t, "git", "git is not on PATH")
	}
	home := t.TempDir()
	bin := filepath.Join(home, "bin")
	requireNoError(t, os.Mkdir(bin, 0o755))
	requireNoError(t, os.Symlink(binaryPath(t), filepath.Join(bin, "penstock")))
	env := append(os.Environ(), "PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"), "HOME="+home, "XDG_CONFIG_HOME="+home, "XDG_STATE_HOME="+home,
		"GIT_CONFIG_GLOBAL="+filepath.Join(home, "gitconfig"), "PENSTOCK_DATA=", "PENSTOCK_CREDENTIAL=", "PENSTOCK_OSV_DATABASE=", "NATS_CONTEXT=", "NATS_URL=")
	caches := strings.Split(runCommand(t, ".", nil, "go", "env", "GOCACHE", "GOMODCACHE"), "\n")
	env = append(env, "GOCACHE="+caches[0], "GOMODCACHE="+caches[1], "GOSUMDB=off",
		"GOPROXY=file://"+filepath.Join(caches[1], "cache", "download")) // use only modules that are already downloaded
	w := &walkthrough{shellEnv: &shellEnv{t: t, dir: home, env: env}, page: page, home: home}
	w.runScript("git config --global user.name Ana; git config --global user.email ana@acme.example")
	return w
}

func (w *walkthrough) snippet(info string) string {
	w.t.Helper()
	return docsSnippet(w.t, w.page, info, 0)
}

func (w *walkthrough) writeFile(name, content string) {
	w.t.Helper()
	path := filepath.Join(w.dir, name)
	requireNoError(w.t, os.MkdirAll(filepath.Dir(path), 0o755))
	requireNoError(w.t, os.WriteFile(path, []byte(content), 0o644))
}

// startServerAndWorker runs the page's two commands, with the server on free ports.
// dataDir is the name of the server's data directory in the home directory.
func (w *walkthrough) startServerAndWorker(server, worker, dataDir string) {
	w.t.Helper()
	w.t.Cleanup(func() { // runs after the worker has stopped, which would restart the supervisors
		for _, dir := range local.Dirs(filepath.Join(w.home, dataDir, "targets")) {
			requireNoError(w.t, local.Down(context.Background(), dir))
		}
	})
	for line := range w.startScript(strings.TrimSpace(server) + " --listen 127.0.0.1:0 --http 127.0.0.1:0") {
		if strings.HasPrefix(line, "Credential:") {
			w.startScript(worker)
			return
		}
	}
	w.t.Fatal("the server exited before it was ready")
}

// runLines runs each line of script, with RUN replaced by the newest run's ID, and
// returns the output. A line with --exit-status must stop at an approval.
func (w *walkthrough) runLines(script string) string {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Minute) // the first build compiles the standard library
	defer cancel()
	var all strings.Builder
	for line := range strings.Lines(script) {
		line = strings.TrimSpace(line)
		if strings.HasSuffix(line, " RUN") {
			line = strings.TrimSuffix(line, "RUN") + w.newestRun()
		}
		want := 0
		if strings.Contains(line, "--exit-status") {
			want = 6
		}
		cmd := w.command(ctx, line)
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != want {
			w.t.Fatalf("%s: %v, want exit code %d\n%s", line, err, want, out)
		}
		all.Write(out)
	}
	return all.String()
}

func (w *walkthrough) newestRun() string {
	w.t.Helper()
	var list struct{ Runs []struct{ ID string } }
	requireNoError(w.t, json.Unmarshal([]byte(w.runScript("penstock runs -o json")), &list))
	return list.Runs[0].ID
}

// variableOutput matches the parts of the output that differ between executions: times,
// durations, ports, run IDs, commits and digests.
var variableOutput = regexp.MustCompile(`(\w{3} \d+, \d{4} )?\d\d:\d\d:\d\d \S+|\b\d[\d.ms]*s\b|127\.0\.0\.1:\d+|\b[0-9a-z]{16}\b|\b[0-9a-f]{7,12}\b`)

// runStep runs the page's block "sh NAME", and checks that the output has the lines of
// the block "text NAME" in order.
func (w *walkthrough) runStep(name string) string {
	w.t.Helper()
	normalize := func(s string) string {
		return strings.Join(strings.Fields(variableOutput.ReplaceAllString(s, "*")), " ")
	}
	out := w.runLines(w.snippet("sh " + name))
	rest := normalize(out)
	for line := range strings.Lines(strings.ReplaceAll(w.snippet("text "+name), "…", "")) {
		var found bool
		if _, rest, found = strings.Cut(rest, normalize(line)); !found {
			w.t.Fatalf("docs/%s shows %q, but the output is:\n%s", w.page, line, out)
		}
	}
	return out
}

// deployedURL returns the URL at which the output of a run says an environment is served.
func (w *walkthrough) deployedURL(out, environment string) string {
	w.t.Helper()
	m := regexp.MustCompile(`to ` + environment + ` at (http://127\.0\.0\.1:\d+)`).FindStringSubmatch(out)
	if m == nil {
		w.t.Fatalf("no URL for %s in:\n%s", environment, out)
	}
	return m[1]
}

func (w *walkthrough) wantBody(url, want string) {
	w.t.Helper()
	resp, err := http.Get(url)
	requireNoError(w.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	requireNoError(w.t, err)
	if got := strings.TrimSpace(string(body)); resp.StatusCode != http.StatusOK || got != want {
		w.t.Fatalf("GET %s = %s %q, want %q", url, resp.Status, got, want)
	}
}
