package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/forge"
)

// fakeAPI is a fake provider with canned responses by method and path.
type fakeAPI struct {
	responses map[string]string // lists are JSON arrays
	requests  []string
}

func (a *fakeAPI) Do(_ context.Context, method, path string, in, out any) error {
	sent, _ := json.Marshal(in)
	a.requests = append(a.requests, strings.TrimSuffix(method+" "+path+" "+string(sent), " null"))
	answer, ok := a.responses[method+" "+path]
	if !ok {
		return &connect.Refused{Err: &forge.Error{Request: path, Status: http.StatusNotFound}}
	}
	if out == nil || answer == "" {
		return nil
	}
	return json.Unmarshal([]byte(answer), out)
}

func (a *fakeAPI) Pages(ctx context.Context, path string, each func(json.RawMessage) (bool, error)) error {
	var all []json.RawMessage
	if err := a.Do(ctx, http.MethodGet, path, nil, &all); err != nil {
		return err
	}
	for _, item := range all {
		if more, err := each(item); !more || err != nil {
			return err
		}
	}
	return nil
}

func newFakeSite(kind, url string, answers map[string]string) (*Site, *fakeAPI) {
	a := &fakeAPI{responses: answers}
	return NewSite(connect.Connection{Kind: kind, URL: url}, a), a
}

func TestComplete_FetchesMissingFields(t *testing.T) {
	event := func(m missing) Event {
		return Event{Custom: Custom{Repository: "acme/shop", Commit: "709d"}, missing: m}
	}
	between, change := missing{from: "a", to: "b"}, missing{change: 7}
	for name, c := range map[string]struct {
		kind, url string
		missing   missing
		answers   map[string]string
		want      string // expected paths, commit and branch
	}{
		"a forced push to GitHub": {connect.GitHub, "", between, map[string]string{
			"GET repos/acme/shop/compare/a...b": `{"files":[{"filename":"new.go","previous_filename":"old.go"}]}`,
			"GET repos/acme/shop/compare/b...a": `{"files":[{"filename":"gone.go"}]}`}, "new.go old.go gone.go, 709d"},
		"more files than GitHub lists": {connect.GitHub, "", between, map[string]string{
			"GET repos/acme/shop/compare/a...b": `{"files":[` + strings.Repeat(`{"filename":"x"},`, 299) + `{"filename":"x"}]}`}, "unknown, 709d"},
		"a pull request of GitHub": {connect.GitHub, "", missing{change: 7, files: 1}, map[string]string{
			"GET repos/acme/shop/pulls/7/files": `[{"filename":"a.go"}]`}, "a.go, 709d"},
		"a pull request whose list is short": {connect.GitHub, "", missing{change: 7, files: 2}, map[string]string{
			"GET repos/acme/shop/pulls/7/files": `[{"filename":"a.go"}]`}, "unknown, 709d"},
		"a release of GitHub": {connect.GitHub, "", missing{ref: "v1/2"}, map[string]string{
			"GET repos/acme/shop/commits/tags/v1/2": `{"sha":"1f2e"}`}, "unknown, 1f2e"},
		"a comment on GitHub": {connect.GitHub, "", missing{head: 7}, map[string]string{
			"GET repos/acme/shop/pulls/7": `{"number":7,"base":{"ref":"main"},"head":{"ref":"x","sha":"1f2e"}}`}, "unknown,  main"},
		"a long push to Gitea": {connect.Gitea, "https://git.acme.example", between, map[string]string{
			"GET repos/acme/shop/compare/a...b": `{"total_commits":2,"commits":[{"files":[{"filename":"a.go"}]},{"files":[{"filename":"b.go"}]}]}`,
			"GET repos/acme/shop/compare/b...a": `{"total_commits":0,"commits":[]}`}, "a.go b.go, 709d"},
		"a release of Gitea": {connect.Gitea, "https://git.acme.example", missing{ref: "v1"}, map[string]string{
			"GET repos/acme/shop/tags/v1": `{"name":"v1","id":"aaaa","commit":{"sha":"1f2e"}}`}, "unknown, 1f2e"},
		"a long push to GitLab": {connect.GitLab, "", between, map[string]string{
			"GET projects/acme%2Fshop/repository/compare?straight=true&from=a&to=b": `{"diffs":[{"old_path":"a.go","new_path":"b.go"}],"compare_timeout":false}`}, "b.go a.go, 709d"},
		"a merge request of GitLab": {connect.GitLab, "", change, map[string]string{
			"GET projects/acme%2Fshop/merge_requests/7/diffs": `[{"old_path":"a.go","new_path":"a.go"}]`}, "a.go a.go, 709d"},
		"a push to Bitbucket": {connect.Bitbucket, "", missing{ref: "709d", from: "a", to: "b"}, map[string]string{
			"GET repositories/acme/shop/commit/709d":               `{"hash":"709d658d"}`,
			"GET repositories/acme/shop/diffstat/b..a?topic=false": `[{"new":{"path":"a.go"},"old":null}]`}, "a.go, 709d658d"},
		"a push to Data Center": {connect.Bitbucket, "https://git.acme.example", between, map[string]string{
			"GET projects/acme/repos/shop/changes?since=a&until=b": `[{"path":{"toString":"a.go"}}]`}, "a.go, 709d"},
		"a forge that is away": {connect.GitHub, "", between, nil, "unknown, 709d"},
	} {
		s, _ := newFakeSite(c.kind, c.url, c.answers)
		d := Delivery{Events: []Event{event(c.missing)}}
		if !d.Incomplete() {
			t.Errorf("%s: nothing is missing", name)
		}
		err := s.Complete(t.Context(), &d)
		e := d.Events[0]
		got := strings.Join(e.Paths, " ")
		if e.Paths == nil {
			got = "unknown"
		}
		if got = strings.TrimSpace(got + ", " + e.Commit + " " + e.Branch); got != c.want {
			t.Errorf("%s: %s, want %s; %v", name, got, c.want, err)
		}
	}
}

func TestInstall_CreatesOnceThenUpdates(t *testing.T) {
	const address = "https://penstock.acme.example/v1/webhooks/github"
	s, a := newFakeSite(connect.GitHub, "", map[string]string{
		"GET repos/acme/shop/hooks":  `[{"id":5,"config":{"url":"https://other.example"}}]`,
		"POST repos/acme/shop/hooks": `{"id":6,"config":{"url":"` + address + `"}}`})
	h, err := s.Install(t.Context(), "acme/shop", address, "secret")
	if err != nil || h.ID != "6" || !strings.Contains(a.requests[1], `"secret":"secret"`) {
		t.Errorf("%+v, %v; asked %q", h, err, a.requests)
	}
	s, a = newFakeSite(connect.GitHub, "", map[string]string{
		"GET repos/acme/shop/hooks":              `[{"id":6,"config":{"url":"` + address + `/"}},{"id":123456789,"config":{"url":"` + address + `"}}]`,
		"DELETE repos/acme/shop/hooks/123456789": "",
		"PATCH repos/acme/shop/hooks/6":          `{"id":6,"config":{"url":"` + address + `"}}`})
	if h, err := s.Install(t.Context(), "acme/shop", address, "secret"); err != nil || h.ID != "6" || len(a.requests) != 3 {
		t.Errorf("%+v, %v; asked %q", h, err, a.requests)
	}
}

func TestInstall_RecreatesDisabledGitLabHook(t *testing.T) {
	const address = "https://penstock.acme.example/v1/webhooks/gitlab"
	at := "projects/acme%2Fshop/hooks"
	s, a := newFakeSite(connect.GitLab, "", map[string]string{
		"GET " + at:           `[{"id":6,"url":"` + address + `","alert_status":"disabled"},{"id":7,"url":"` + address + `?check","alert_status":"executable"}]`,
		"DELETE " + at + "/6": "", "DELETE " + at + "/7": "",
		"POST " + at: `{"id":8,"url":"` + address + `","alert_status":"executable"}`})
	if _, err := s.Hook(t.Context(), "acme/shop", address); err == nil || !strings.Contains(err.Error(), "disabled") {
		t.Errorf("it is not told: %v", err)
	}
	if h, err := s.Install(t.Context(), "acme/shop", address, "secret"); err != nil || h.ID != "8" {
		t.Errorf("%+v, %v; asked %q", h, err, a.requests)
	}
}

func TestRights_NamesRequiredPermissions(t *testing.T) {
	s, _ := newFakeSite(connect.GitHub, "", nil)
	_, err := s.Install(t.Context(), "acme/shop", "https://penstock.acme.example", "secret")
	if text := Rights(connect.GitHub, err); !strings.Contains(text, "admin:repo_hook") || Rights(connect.GitHub, errors.New("away")) != "" {
		t.Errorf("%v: %q", err, text)
	}
}

func TestCheck_TestsReachability(t *testing.T) {
	pollInterval = time.Millisecond
	hook := "repos/acme/shop/hooks/6"
	s, a := newFakeSite(connect.GitHub, "", map[string]string{"POST " + hook + "/pings": "", "GET " + hook + "/deliveries?per_page=30": `[{"id":1,"event":"ping","status_code":200}]`})
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if err := s.Check(ctx, "acme/shop", Hook{ID: "6"}, "secret", nil); !errors.Is(err, ErrUnchecked) {
		t.Errorf("without a new ping: %v", err)
	}
	a.responses["GET "+hook+"/deliveries?per_page=30"] = `[]`
	pinged := &pingAPI{fakeAPI: a, hook: hook, deliveriesAfterPing: `[{"id":2,"event":"ping","status":"failed to connect to host","status_code":502}]`}
	s.api = pinged
	if err := s.Check(t.Context(), "acme/shop", Hook{ID: "6"}, "secret", nil); err == nil || !strings.Contains(err.Error(), "failed to connect") {
		t.Errorf("a ping that failed: %v", err)
	}

	at := "projects/acme%2Fshop/hooks"
	s, a = newFakeSite(connect.GitLab, "", map[string]string{"POST " + at: `{"id":9}`, "POST " + at + "/9/test/push_events": "", "DELETE " + at + "/9": ""})
	if err := s.Check(t.Context(), "acme/shop", Hook{ID: "6", Address: "https://p.example"}, "secret", nil); err != nil || len(a.requests) != 3 || !strings.Contains(a.requests[0], "https://p.example?check") {
		t.Errorf("GitLab: %v; asked %q", err, a.requests)
	}
	s, _ = newFakeSite(connect.Gitea, "https://git.acme.example", map[string]string{"POST " + hook + "/tests": ""})
	for _, received := range []bool{true, false} {
		if err := s.Check(t.Context(), "acme/shop", Hook{ID: "6"}, "secret", func(context.Context) bool { return received }); (err == nil) != received {
			t.Errorf("Gitea: %v", err)
		}
	}
}

// pingAPI returns a different delivery list after a ping.
type pingAPI struct {
	*fakeAPI
	hook, deliveriesAfterPing string
}

func (p *pingAPI) Do(ctx context.Context, method, path string, in, out any) error {
	if strings.HasSuffix(path, "/pings") {
		p.responses["GET "+p.hook+"/deliveries?per_page=30"] = p.deliveriesAfterPing
	}
	return p.fakeAPI.Do(ctx, method, path, in, out)
}

func TestMissed_RetriesThenGivesUp(t *testing.T) {
	hook := "repos/acme/shop/hooks/6"
	s, a := newFakeSite(connect.GitHub, "", map[string]string{"POST " + hook + "/deliveries/3/attempts": "", "POST " + hook + "/deliveries/9/attempts": ""})
	begin := time.Date(2026, 12, 24, 8, 0, 0, 0, time.UTC)
	var deliveries []string // newest first
	send := func(id int, guid string, at time.Duration, status int) {
		deliveries = slices.Insert(deliveries, 0, fmt.Sprintf(`{"id":%d,"guid":%q,"delivered_at":%q,"event":"push","status_code":%d}`, id, guid, begin.Add(at).Format(time.RFC3339), status))
		a.responses["GET "+hook+"/deliveries"] = "[" + strings.Join(deliveries, ",") + "]"
	}
	again := func(m *Missed, at time.Duration) string {
		a.requests = nil
		sent, lost, err := m.Look(t.Context(), begin.Add(at))
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("sent %d, lost %d", sent, lost)
	}
	send(1, "old", -100*time.Hour, 500)
	send(2, "good", 0, 200)
	send(3, "bad", time.Minute, 0)
	send(4, "mended", time.Minute, 503)
	send(5, "mended", 2*time.Minute, 200)
	m := s.NewMissed("acme/shop", Hook{ID: "6"})
	if got := again(m, 3*time.Minute); got != "sent 1, lost 0" || !slices.Contains(a.requests, "POST "+hook+"/deliveries/3/attempts") {
		t.Errorf("at first: %s; asked %q", got, a.requests)
	}
	send(9, "bad", 3*time.Minute, 0)
	if got := again(m, 8*time.Minute); got != "sent 0, lost 0" {
		t.Errorf("too early: %s", got)
	}
	restarted := s.NewMissed("acme/shop", Hook{ID: "6"})
	for name, m := range map[string]*Missed{"without a restart": m, "after a restart": restarted} {
		if got := again(m, 14*time.Minute); got != "sent 1, lost 0" || !slices.Contains(a.requests, "POST "+hook+"/deliveries/9/attempts") {
			t.Errorf("%s: %s; asked %q", name, got, a.requests)
		}
	}
	for i := range 3 {
		send(10+i, "bad", time.Duration(i+1)*time.Hour, 0)
	}
	if got := again(m, 20*time.Hour); got != "sent 0, lost 1" {
		t.Errorf("in the end: %s", got)
	}
	if got := again(m, 21*time.Hour); got != "sent 0, lost 0" {
		t.Errorf("after the end: %s", got)
	}
}

func TestMissed_GitLab(t *testing.T) {
	hook := "projects/acme%2Fshop/hooks/6"
	s, a := newFakeSite(connect.GitLab, "", map[string]string{"POST " + hook + "/events/3/resend": `{"response_status":200}`,
		"GET " + hook + "/events": `[{"id":3,"response_status":"internal error","request_headers":{"Idempotency-Key":"x"}},{"id":2,"response_status":"200","request_headers":{"Idempotency-Key":"y"}}]`})
	m := s.NewMissed("acme/shop", Hook{ID: "6"})
	if sent, lost, err := m.Look(t.Context(), time.Now()); sent != 1 || lost != 0 || err != nil {
		t.Errorf("sent %d, lost %d, %v; asked %q", sent, lost, err, a.requests)
	}
}

func TestInstall_ReplacesGiteaHook(t *testing.T) {
	const address, at = "https://penstock.acme.example/v1/webhooks/gitea", "repos/acme/shop/hooks"
	s, a := newFakeSite(connect.Gitea, "https://git.acme.example", map[string]string{
		"GET " + at: `[{"id":6,"config":{"url":"` + address + `"}}]`, "POST " + at: `{"id":7}`, "DELETE " + at + "/6": ""})
	if h, err := s.Install(t.Context(), "acme/shop", address, "new"); err != nil || h.ID != "7" || len(a.requests) != 3 || a.requests[2] != "DELETE "+at+"/6" {
		t.Errorf("%+v, %v; requests %q", h, err, a.requests)
	}
}
