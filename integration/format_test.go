package integration_test

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Each fixture in testdata contains the data directory of an earlier release, test
// credentials for its users and workers, and the responses of that release's server.
// Both releases wrote data format 1.
const (
	fixture0962ded = "format-1"
	fixtureEeef7c1 = "format-1-eeef7c1"
)

// The test compares all stored data with the earlier release's responses, and then
// resumes the waiting runs.
func TestFormat1Data_OpensWhole(t *testing.T) {
	t.Parallel()
	s := startFixtureServer(t, unpackFixture(t, fixture0962ded))
	want, _ := expectedResponses(t, fixture0962ded)
	s.checkResponses(want)
	s.resumeWaitingRuns()
}

func unpackFixture(t *testing.T, fixture string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	extractArchive(t, filepath.Join("testdata", fixture, "data.tar.gz"), dir)
	return dir
}

// expectedResponses returns the responses of a fixture's release, without the task
// output if that has expired, and the age of the fixture.
func expectedResponses(t *testing.T, fixture string) (want map[string]any, age time.Duration) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", fixture, "expected.json"))
	requireNoError(t, err)
	requireNoError(t, json.Unmarshal(text, &want))
	age = time.Since(time.Unix(int64(want["made"].(float64)), 0))
	delete(want, "made")
	if age > 13*24*time.Hour { // task output is kept for 14 days
		for _, r := range want["runs"].(map[string]any) {
			delete(r.(map[string]any), "output")
		}
	}
	return want, age
}

// checkResponses compares the server's responses with want and verifies every run.
func (s *fixtureServer) checkResponses(want map[string]any) {
	admin, ids := s.connectAs("data/admin.json"), slices.Sorted(maps.Keys(want["runs"].(map[string]any)))
	for _, d := range diffResponses(want, s.collectResponses(admin, ids)) {
		s.t.Error(d)
	}
	s.verifyRuns(ids...)
	var info events.ServerInfo
	s.mustRequest(admin, events.VerbServer, nil, &info)
	for _, e := range info.Engines {
		if len(e.Stopped) > 0 {
			s.t.Errorf("partitions are stopped: %v", e.Stopped)
		}
	}
}

func (s *fixtureServer) verifyRuns(runs ...string) {
	admin := s.connectAs("data/admin.json")
	for _, id := range runs {
		var v events.Verification
		s.mustRequest(admin, events.VerbVerify, events.GetRun{Run: id}, &v)
		if !v.OK {
			s.t.Errorf("run %s is not verified: %s", id, strings.Join(v.Problems, "; "))
		}
	}
}

// resumeWaitingRuns advances the fixture's waiting runs, using its original
// credentials.
func (s *fixtureServer) resumeWaitingRuns() {
	keys, ship := s.runs["keys"], s.runs["ship"]
	ana := s.connectAs("creds/ana.json")
	var run events.RunView
	s.mustRequest(ana, events.VerbGet, events.GetRun{Run: keys}, &run)
	if len(run.Waiting) != 1 || run.Waiting[0].Content == "" {
		s.t.Fatalf("the run with two keys waits for %+v", run.Waiting)
	}
	approve := events.Decide{Run: keys, State: "sign", Content: run.Waiting[0].Content, ID: "second-key", Via: "cli", Decision: events.Approve}
	_, err := s.connectAs("creds/releases-bot.json").Request(s.t.Context(), events.VerbDecide, approve, nil)
	if refused, ok := errors.AsType[*bus.Refusal](err); !ok || refused.Code != events.CodeDenied {
		s.t.Errorf("who may not approve is answered %v", err)
	}
	s.mustRequest(ana, events.VerbDecide, approve, nil)
	eventually(s.t, "the approval counts", func() (bool, error) {
		s.mustRequest(ana, events.VerbGet, events.GetRun{Run: keys}, &run)
		return run.State != "sign", nil
	})

	e := &events.Event{ID: "ship-9", Source: "git/harbour", Type: "com.acme.ship.arrived", Data: []byte(`{"ship":"Vega","berth":7}`)}
	requireNoError(s.t, s.connectAs("creds/git.json").Publish(s.t.Context(), e))
	eventually(s.t, "the awaited event comes", func() (bool, error) {
		s.mustRequest(ana, events.VerbGet, events.GetRun{Run: ship}, &run)
		return run.Outcome == events.Succeeded, nil
	})
	if got := fmt.Sprint(run.Outputs); got != "map[berth:7]" {
		s.t.Errorf("the run that awaited an event has the outputs %s", got)
	}
}

func extractArchive(t *testing.T, archive, dir string) {
	t.Helper()
	f, err := os.Open(archive)
	requireNoError(t, err)
	defer f.Close()
	z, err := gzip.NewReader(f)
	requireNoError(t, err)
	for files := tar.NewReader(z); ; {
		h, err := files.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		requireNoError(t, err)
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.FileInfo().IsDir() {
			requireNoError(t, os.MkdirAll(path, 0o700))
			continue
		}
		content, err := io.ReadAll(files)
		requireNoError(t, err)
		requireNoError(t, os.WriteFile(path, content, h.FileInfo().Mode().Perm()))
	}
}

// fixtureServer is an engine running on a fixture's data.
type fixtureServer struct {
	t       *testing.T
	dir     string
	natsURL string
	httpURL string
	runs    map[string]string // run IDs by name
}

// engineStartMu serializes engine startup. Each engine prefers the ports that its
// data last used, and several tests use copies of the same data.
var engineStartMu sync.Mutex

func startFixtureServer(t *testing.T, dir string) *fixtureServer {
	t.Helper()
	engineStartMu.Lock()
	defer engineStartMu.Unlock()
	s := &fixtureServer{t: t, dir: dir, runs: map[string]string{}}
	names, err := os.ReadFile(filepath.Join(dir, "names"))
	requireNoError(t, err)
	for line := range strings.Lines(string(names)) {
		name, id, _ := strings.Cut(strings.TrimSpace(line), " ")
		s.runs[name] = id
	}
	e, err := engine.New(engine.Options{Dir: filepath.Join(dir, "data"), Listen: "127.0.0.1:0", HTTP: "127.0.0.1:0", Sync: "lazy", Log: slog.New(slog.DiscardHandler)})
	requireNoError(t, err)
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- e.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("the engine ended: %v", err)
		}
	})
	select {
	case <-e.Ready():
	case err := <-ended:
		ended <- err
		t.Fatalf("the engine does not start on the data: %v", err)
	}
	s.natsURL, s.httpURL = e.Info().NATS, e.Info().HTTP
	return s
}

// connectAs connects with one of the fixture's credential files.
func (s *fixtureServer) connectAs(file string) *bus.Conn {
	s.t.Helper()
	c, err := bus.ReadCredential(filepath.Join(s.dir, file))
	requireNoError(s.t, err)
	c.URL = s.natsURL
	conn, err := bus.Connect(s.t.Context(), c)
	requireNoError(s.t, err)
	s.t.Cleanup(conn.Close)
	return conn
}

func (s *fixtureServer) mustRequest(conn *bus.Conn, verb string, request, result any) {
	s.t.Helper()
	if _, err := conn.Request(s.t.Context(), verb, request, result); err != nil {
		s.t.Fatalf("%s %v: %v", verb, request, err)
	}
}

// collectResponses returns the server's responses in the format of expected.json.
func (s *fixtureServer) collectResponses(admin *bus.Conn, ids []string) map[string]any {
	s.t.Helper()
	get := func(verb string, request any) map[string]any {
		var all map[string]any
		s.mustRequest(admin, verb, request, &all)
		return all
	}
	runs := map[string]any{}
	for _, id := range ids {
		records := indexBy(get(events.VerbRecords, events.GetRun{Run: id})["records"], func(r map[string]any) any { return r["record"].(map[string]any)["v"] })
		runs[id] = map[string]any{
			"run": get(events.VerbGet, events.GetRun{Run: id}), "why": get(events.VerbWhy, events.GetRun{Run: id}), "records": records,
			"output": indexBy(get(events.VerbOutput, events.ReadOutput{Run: id, Limit: 500})["chunks"], func(c map[string]any) any { return fmt.Sprint(c["task"], " ", c["seq"]) }),
		}
	}
	named := func(keys ...string) func(map[string]any) any {
		return func(m map[string]any) any {
			var name []string
			for _, k := range keys {
				name = append(name, fmt.Sprint(m[k]))
			}
			return strings.Join(name, " ")
		}
	}
	return map[string]any{
		"runs": runs, "list": indexBy(get(events.VerbList, events.ListRuns{Limit: 1000})["runs"], named("id")),
		"environments": indexBy(get(events.VerbEnvironments, nil)["environments"], named("name")),
		"definitions":  indexBy(get(events.VerbDefinitions, nil)["definitions"], func(d map[string]any) any { return fmt.Sprint(d["kind"], "/", d["name"]) }),
		"principals":   indexBy(get(events.VerbAuthList, nil)["principals"], named("kind", "name")),
		"log":          indexBy(get(events.VerbAuditLog, events.ReadAudit{})["entries"], named("seq")),
	}
}

// indexBy converts a list to a map, so that an extra element does not count as a
// difference.
func indexBy(list any, key func(map[string]any) any) map[string]any {
	out := map[string]any{}
	elements, _ := list.([]any)
	for _, e := range elements {
		out[fmt.Sprint(key(e.(map[string]any)))] = e
	}
	return out
}

// diffResponses reports the values in want that are missing or different in got. It
// ignores new fields, and the wording of messages that are rendered on request.
func diffResponses(want, got any, path ...string) (out []string) {
	differs := func(format string, args ...any) {
		out = append(out, strings.Join(path, " ")+": "+fmt.Sprintf(format, args...))
	}
	switch w := want.(type) {
	case map[string]any:
		g, ok := got.(map[string]any)
		if !ok {
			differs("is missing")
			return out
		}
		for _, k := range slices.Sorted(maps.Keys(w)) {
			if isDescription(w, k) && g[k] != nil {
				continue
			}
			if _, there := g[k]; there || !isZeroJSON(w[k]) {
				out = append(out, diffResponses(w[k], g[k], append(slices.Clone(path), k)...)...)
			}
		}
	case []any:
		g, ok := got.([]any)
		if !ok || len(g) != len(w) {
			if !isMessageField(path) {
				differs("was %v, is %v", want, got)
			}
			return out
		}
		for i := range w {
			out = append(out, diffResponses(w[i], g[i], append(slices.Clone(path), fmt.Sprint(i))...)...)
		}
	default:
		if want != got && !(isMessageField(path) && got != nil) {
			differs("was %v, is %v", want, got)
		}
	}
	return out
}

func isZeroJSON(v any) bool { return v == nil || v == false || v == "" || v == 0.0 }

// isDescription reports whether a field that usually holds usernames or an expression
// holds rendered text in this object.
func isDescription(object map[string]any, field string) bool {
	return field == "can" && object["what"] == events.WaitWindow || field == "source" && object["name"] == "quorum"
}

// renderedPaths matches the other fields whose text is rendered on request: a run's
// status line, why a user cannot approve, and the descriptions of a definition change
// and of a permission's scope.
var renderedPaths = regexp.MustCompile(`^(list \w+|runs \w+ run) short$| waiting \d+ people \d+ reason$|^audit/definitions changes \d+ meaning \d+ text$|^access grants \d+ for$`)

// isMessageField reports whether path leads to text that is rendered on request.
func isMessageField(path []string) bool {
	if renderedPaths.MatchString(strings.Join(path, " ")) {
		return true
	}
	explains := slices.Contains(path, "waiting") || slices.Contains(path, "why")
	return explains && slices.ContainsFunc(path, func(k string) bool {
		return slices.Contains([]string{"summary", "short", "missing", "cannot", "have", "next", "rule", "ended", "message"}, k)
	})
}

func TestDiffResponses(t *testing.T) {
	parse := func(text string) (v any) {
		requireNoError(t, json.Unmarshal([]byte(text), &v))
		return v
	}
	want := parse(`{"a": {"b": [1, 2], "gone": 1, "off": false}, "why": {"short": "it waits"}, "c": "x"}`)
	got := parse(`{"a": {"b": [1, 3], "new": 2}, "why": {"short": "waits"}, "c": "x"}`)
	if out := diffResponses(want, got); len(out) != 2 || out[0] != "a b 1: was 2, is 3" || out[1] != "a gone: was 1, is <nil>" {
		t.Errorf("%q", out)
	}
}
