package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// testCaller is a principal that sends requests in the permission tests. The rules
// that apply to it depend on whether the installation has an owner.
type testCaller struct {
	name           string
	index          int    // position in the list of all callers
	kind           string // credential kind; empty if the credential was revoked
	admin          bool
	permissions    []permission
	hasOwner       bool
	credentialFile string
	conn           *bus.Conn // nil if the bus rejects the credential
	cred           *bus.Credential
	server         *rolesServer
	t              *testing.T
	runs           map[string]*events.RunView // by workflow
	requestCount   int
}

// isPerson reports whether the caller is a user or administrator, rather than a
// program or a revoked user.
func (p *testCaller) isPerson() bool { return p.kind == bus.KindUser || p.kind == bus.KindAdmin }

// runInState returns a run of workflow that is waiting for approval, or that has
// ended if state is "ended". Each caller has its own runs, but all callers share the
// runs with an emergency override.
func (p *testCaller) runInState(workflow, state string) *events.RunView {
	if v := p.server.glass[state]; v != nil {
		return v
	}
	v := p.runs[workflow]
	if v == nil {
		v = new(events.RunView)
		p.server.adminRequest(p.t, events.VerbStart, events.StartRun{ID: newCommandID(), Workflow: workflow}, v)
		p.runs[workflow] = v
	}
	if state == "ended" { // ignore errors, because the caller may already have canceled the run
		_, _ = p.server.admin.Request(p.t.Context(), events.VerbCancel, events.CancelRun{ID: v.ID, Run: v.ID}, nil)
	}
	return v
}

// expandPlaceholders replaces the uppercase placeholders in text with values for the
// resource.
func (p *testCaller) expandPlaceholders(text string, r apiRequest, about resource) string {
	p.requestCount++
	words := []string{"ID", fmt.Sprintf("%s-%d", p.name, p.requestCount), "WORKFLOW", about.workflow, "ENVIRONMENT", about.environment, "DIGEST", p.server.digest[about.workflow],
		"MARK", "text of " + about.workflow, "CHANGED", p.server.changed[about.workflow], "BUILT", p.server.built.UTC().Format(time.RFC3339Nano)}
	if r.runState != "" {
		run := p.runInState(about.workflow, r.runState)
		words = append(words, "RUN", run.ID)
		if len(run.Waiting) > 0 {
			words = append(words, "CONTENT", run.Waiting[0].Content)
		}
	}
	return strings.NewReplacer(words...).Replace(text)
}

// hasApplyDenial reports whether a response to an apply request has a problem with a
// definition that the caller may not apply.
func hasApplyDenial(response []byte) bool {
	var body struct {
		Problems []workflows.Problem
		Applied  struct{ Problems []workflows.Problem } // set if the response is an HTTP error
	}
	return json.Unmarshal(response, &body) == nil &&
		slices.ContainsFunc(slices.Concat(body.Problems, body.Applied.Problems), func(p workflows.Problem) bool { return p.Code == "may-not-bring" })
}

// nextReportPage returns the cursor of the next page if a page of a report does not
// contain want. A busy server ends a page early, even if it is empty.
func nextReportPage(page []byte, want string) uint64 {
	var report events.Report
	if bytes.Contains(page, []byte(want)) || json.Unmarshal(page, &report) != nil {
		return 0
	}
	return report.Next
}

// allowedOnBus sends a request on the bus and reports whether it was allowed.
func (p *testCaller) allowedOnBus(verb, ask, shows string) bool {
	ctx, cancel := context.WithTimeout(p.t.Context(), 30*time.Second)
	defer cancel()
	a, err := p.conn.Request(ctx, verb, json.RawMessage(ask), nil)
	if refusal, ok := err.(*bus.Refusal); ok {
		return refusal.Code != events.CodeDenied
	}
	if err != nil {
		p.t.Errorf("%s: %v", ask, err)
	}
	if next := nextReportPage(a.Result, shows); verb == events.VerbAuditReport && next > 0 {
		first, _, _ := strings.Cut(strings.TrimSuffix(ask, "}"), `,"after":`)
		return p.allowedOnBus(verb, fmt.Sprintf(`%s,"after":%d}`, first, next), shows)
	}
	return bytes.Contains(a.Result, []byte(shows)) && !hasApplyDenial(a.Result)
}

// allowedOverHTTP sends a request over HTTP and reports whether it was allowed.
func (p *testCaller) allowedOverHTTP(route, body, shows string) bool {
	method, path, _ := strings.Cut(route, " ")
	ctx, cancel := context.WithTimeout(p.t.Context(), 30*time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, p.cred.HTTP+path, strings.NewReader(body))
	if err != nil {
		p.t.Error(err)
		return false
	}
	r.Header.Set("Authorization", "Bearer "+p.cred.Token)
	if body != "" {
		r.Header.Set("Content-Type", cmp.Or(map[string]string{"/v1/events": events.ContentType}[path], "application/json"))
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		p.t.Errorf("%s as %s: %v", route, p.name, err)
		return false
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusForbidden || resp.StatusCode == http.StatusUnauthorized {
		return false
	}
	switch {
	case resp.StatusCode == http.StatusServiceUnavailable && path == "/metrics" && p.t.Context().Err() == nil:
		return p.allowedOverHTTP(route, body, shows) // retry, because the endpoint serves only four requests at a time
	case resp.StatusCode >= 500:
		p.t.Errorf("%s as %s: %s", route, p.name, resp.Status)
	}
	if strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream") {
		buf := make([]byte, 64<<10)
		n, _ := io.ReadAtLeast(resp.Body, buf, 1)
		return bytes.Contains(buf[:n], []byte(shows))
	}
	all, err := io.ReadAll(resp.Body)
	if err != nil {
		p.t.Error(err)
	}
	if next := nextReportPage(all, shows); r.URL.Path == "/v1/audit/report" && next > 0 {
		first, _, _ := strings.Cut(route, "&after=")
		return p.allowedOverHTTP(fmt.Sprintf("%s&after=%d", first, next), body, shows)
	}
	return bytes.Contains(all, []byte(shows)) && !hasApplyDenial(all)
}
