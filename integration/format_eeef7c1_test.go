package integration_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/engine/evidence"
	"github.com/penstock-cd/penstock/events"
)

// unpackEeef7c1 unpacks the data fixture of commit eeef7c1. It also listens on the
// port that the fixture's Slack and Git provider connections point to, so that the
// engine cannot reach an unrelated program on that port.
func unpackEeef7c1(t *testing.T) (dir string) {
	t.Helper()
	var listener net.Listener
	eventually(t, "the port of the fixture's connections is free", func() (ok bool, err error) {
		listener, err = net.Listen("tcp", "127.0.0.1:27902")
		return err == nil, err
	})
	unavailable := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })}
	go unavailable.Serve(listener)
	t.Cleanup(func() { unavailable.Close() })
	return unpackFixture(t, fixtureEeef7c1)
}

func (s *fixtureServer) readFile(name string) []byte {
	s.t.Helper()
	content, err := os.ReadFile(filepath.Join(s.dir, name))
	requireNoError(s.t, err)
	return bytes.TrimSpace(content)
}

// requestHTTP sends a GET request, or a POST request if there is a body, and decodes
// the response.
func (s *fixtureServer) requestHTTP(token, path, body string, response any) {
	s.t.Helper()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(s.t.Context(), method, s.httpURL+path, strings.NewReader(body))
	requireNoError(s.t, err)
	req.Header = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}}
	resp, err := http.DefaultClient.Do(req)
	requireNoError(s.t, err)
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	requireNoError(s.t, err)
	if resp.StatusCode != http.StatusOK {
		s.t.Fatalf("%s: %s: %s", path, resp.Status, content)
	}
	requireNoError(s.t, json.Unmarshal(content, response))
}

// flagValues returns the values of all flags for the fixture's 40 users.
func (s *fixtureServer) flagValues() (users []any) {
	for n := 1; n <= 40; n++ {
		var response struct{ Flags []map[string]any }
		s.requestHTTP(string(s.readFile("creds/shop.token")), "/flags/live/ofrep/v1/evaluate/flags", fmt.Sprintf(`{"context":{"targetingKey":"user-%d"}}`, n), &response)
		values := map[string]any{}
		for _, flag := range response.Flags {
			values[flag["key"].(string)] = flag["value"]
		}
		users = append(users, values)
	}
	return users
}

// compareHTTP checks flags, permissions, reports and other responses of the HTTP API.
func (s *fixtureServer) compareHTTP(want map[string]any) {
	var admin struct {
		Token string `json:"penstock_token"`
	}
	requireNoError(s.t, json.Unmarshal(s.readFile("data/admin.json"), &admin))
	got := map[string]any{"values": s.flagValues()}
	for _, path := range []string{"flags", "connections", "reviews", "access", "audit/report", "audit/definitions", "environments/shop-production/history"} {
		var response map[string]any
		s.requestHTTP(admin.Token, "/v1/"+path, "", &response)
		got[path] = response
	}
	got["connections"] = indexBy(got["connections"].(map[string]any)["connections"], func(c map[string]any) any { return c["name"] })
	for _, key := range slices.Sorted(maps.Keys(got)) {
		for _, d := range diffResponses(want[key], got[key], key) {
			s.t.Error(d)
		}
	}
}

func TestEeef7c1Data_OpensWhole(t *testing.T) {
	t.Parallel()
	s := startFixtureServer(t, unpackEeef7c1(t))
	want, age := expectedResponses(t, fixtureEeef7c1)
	more := want["more"].(map[string]any)
	delete(want, "more")
	delete(want, "cli") // skip the CLI output, which repeats the same responses
	for _, p := range want["principals"].(map[string]any) {
		delete(p.(map[string]any), "lastUsedAt")
		if age > 6*24*time.Hour { // a renewed credential's old secret expires after 7 days
			delete(p.(map[string]any), "oldUntil")
		}
	}
	s.checkResponses(want)
	s.compareHTTP(more)

	archive, err := os.ReadFile(filepath.Join(s.dir, "evidence.zip"))
	requireNoError(t, err)
	if report, err := evidence.Verify(archive, string(s.readFile("evidence.key"))); err != nil || !report.OK {
		t.Errorf("the evidence archive is not verified: %+v, %v", report, err)
	}

	// Waiting runs continue, and their records verify across both formats.
	s.startDeployWorker("creds/lab.json")
	s.approve("creds/jonas.json", s.runs["canary"])
	s.awaitSuccess(s.runs["canary"])
	s.awaitSuccess(s.runs["queued"])
	s.approve("creds/marta.json", s.runs["checkout"])
	s.awaitSuccess(s.runs["checkout"])
	s.verifyRuns(s.runs["canary"], s.runs["queued"], s.runs["checkout"])
	if h := s.history("edge"); len(h) != 2 || h[0].Run != s.runs["queued"] || h[1].Run != s.runs["canary"] {
		t.Errorf("the history of edge is %+v, want the queued run over the canary", h)
	}
}

func TestEeef7c1Backup_OpensWhole(t *testing.T) {
	t.Parallel()
	dir := unpackEeef7c1(t)
	data := filepath.Join(dir, "data")
	requireNoError(t, os.RemoveAll(data))
	backup, err := os.Open(filepath.Join(dir, "backup.tar"))
	requireNoError(t, err)
	defer backup.Close()
	_, err = engine.Restore(t.Context(), engine.Options{Dir: data, Sync: "lazy"}, backup)
	requireNoError(t, err)

	s := startFixtureServer(t, dir)
	want, _ := expectedResponses(t, fixtureEeef7c1)
	admin := s.connectAs("data/admin.json")
	for partition := range events.Partitions {
		s.mustRequest(admin, events.VerbNewEpoch, events.NewEpoch{Partition: &partition, Reason: "restored", Confirm: true}, nil)
	}
	s.verifyRuns(slices.Sorted(maps.Keys(want["runs"].(map[string]any)))...)
	for _, d := range diffResponses(want["more"].(map[string]any)["values"], s.flagValues(), "flags") {
		t.Error(d)
	}
}
