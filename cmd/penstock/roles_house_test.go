package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/running"
	"github.com/penstock-cd/penstock/workers"
)

// rolesServer is a real server with the definitions for the permission tests.
type rolesServer struct {
	t       *testing.T
	dir     string
	admin   *bus.Conn
	digest  map[string]string          // artifact digest, by the workflow that stored it
	changed map[string]string          // a modified definition of each workflow, JSON-escaped
	built   time.Time                  // when everything was deployed
	glass   map[string]*events.RunView // runs with an emergency override, by review status
}

type object = map[string]any

// rolesTestDefinitions returns the definitions for the test: a role with permissions
// for each principal, and workflows that wait for an approval that no one can
// complete unless an input skips it.
func rolesTestDefinitions() string {
	roles, permissions := object{}, []permission{}
	for name, lines := range principals {
		roles[name] = object{"users": []string{name}}
		for _, l := range lines {
			l.Roles = []string{name}
			permissions = append(permissions, l)
		}
	}
	roles["spare"] = object{"users": []string{"stand-in"}}
	docs := []object{{"kind": "Roles", "metadata": object{"name": "people"}, "spec": object{"roles": roles, "permissions": permissions}}}
	docs = append(docs, object{"kind": "Flag", "metadata": object{"name": "banner"}})
	environments := map[string]bool{}
	for name, enters := range testWorkflows {
		docs = append(docs, workflowDocument(name, "text of "+name))
		for _, place := range enters {
			environments[place] = true
		}
	}
	for name := range environments {
		spec := object{"config": object{"note": "config of " + name}}
		if name == "payroll-production" {
			spec["breakGlass"] = object{"roles": []string{"breaker"}}
		}
		docs = append(docs, object{"kind": "Environment", "metadata": object{"name": name, "labels": environmentLabels[name]}, "spec": spec})
	}
	var text strings.Builder
	for _, doc := range docs {
		fmt.Fprintf(&text, "---\n%s\n", encodeDocument(doc))
	}
	return text.String()
}

// workflowDocument returns the definition of one of testWorkflows.
func workflowDocument(name, description string) object {
	approval := object{"rule": "approvals.size() > 99", "reject": "rejections.size() > 99", "auto": "inputs.go", "expires": "24h"}
	states := object{"approve": object{"approval": approval, "next": "work", "onFail": "stopped"},
		"done": object{"final": "succeeded"}, "stopped": object{"final": "failed"}}
	at, enters := "work", testWorkflows[name]
	for i, place := range enters {
		next := "done"
		if i < len(enters)-1 {
			next = "further"
		}
		states[at] = object{"deploy": object{"environment": place, "strategy": "recreate", "artifact": "${{ inputs.artifact }}"}, "next": next, "onFail": "stopped"}
		at = next
		if strings.HasSuffix(place, "-production") {
			approval["environments"] = []string{place}
		}
	}
	if len(enters) == 0 {
		states["work"] = object{"wait": object{"for": "1ms"}, "next": "done"}
	}
	return object{"kind": "Workflow", "metadata": object{"name": name, "description": description}, "spec": object{
		"inputs": object{"go": object{"type": "bool", "default": false}, "artifact": object{"type": "string", "default": "none"}}, "initial": "approve", "states": states}}
}

func encodeDocument(doc object) string {
	doc["apiVersion"] = "penstock/v1"
	p, _ := json.Marshal(doc) // strings, numbers and lists always encode
	return string(p)
}

func newRolesServer(t *testing.T) *rolesServer {
	h := &rolesServer{t: t, dir: t.TempDir(), digest: map[string]string{}, changed: map[string]string{}}
	running.Engine(t, engine.Options{Dir: filepath.Join(h.dir, "data"), Owned: true, Listen: "127.0.0.1:0", HTTP: "127.0.0.1:0", Sync: "lazy", Log: slog.New(slog.DiscardHandler)})
	h.admin, _ = h.connect(filepath.Join(h.dir, "data", engine.AdminFile))
	var applied events.Applied
	h.adminRequest(h.t, events.VerbApply, events.Apply{ID: "all", Files: []events.SourceFile{{Name: "all.yaml", Content: rolesTestDefinitions()}}}, &applied)
	for _, d := range applied.Definitions {
		if d.Change == "refused" {
			t.Fatalf("%s %s: %s", d.Kind, d.Name, applied.Text)
		}
	}
	h.deployAll(t.Context())
	h.built = time.Now()
	return h
}

// deployAll runs each workflow to deploy an artifact that a worker has stored.
func (h *rolesServer) deployAll(ctx context.Context) {
	conn, _ := h.connect(h.createCredential(bus.KindWorker, "worker"))
	w, err := workers.New(workers.Options{Conn: workers.OnBus(conn), Log: slog.New(slog.DiscardHandler), Kinds: map[string]workers.Handler{
		"deploy": workers.HandlerFunc(func(_ context.Context, job *workers.Job) events.Result {
			if job.With["action"] == "stop" { // fail the stop, so that the deployment stays live for the next caller
				return events.Result{Outcome: events.Failed}
			}
			return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": job.With["artifact"], "url": "", "previous": "", "instances": 1, "durationMs": 1}}
		})}})
	if err != nil {
		h.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(ctx)
	over := make(chan error, 1)
	go func() { over <- w.Run(ctx) }()
	h.t.Cleanup(func() { stop(); <-over })
	go conn.Answer(ctx, events.TopicDeployed, func([]byte) []byte { return []byte("{}") })
	go conn.Answer(ctx, events.TopicInstances, func(request []byte) []byte {
		var q events.ListInstances
		var list events.Environments
		if json.Unmarshal(request, &q) != nil {
			return nil
		}
		if _, err := h.admin.Request(ctx, events.VerbEnvironments, nil, &list); err != nil {
			return nil
		}
		var instances []events.InstanceAddress
		for _, e := range list.Environments {
			if e.Name == q.Environment {
				instances = append(instances, events.InstanceAddress{Address: "127.0.0.1:20417", Artifact: e.Artifact, Run: e.Run})
			}
		}
		p, _ := json.Marshal(instances)
		return p
	})
	for _, name := range slices.Sorted(maps.Keys(testWorkflows)) {
		digest, _, err := conn.Artifacts().Put(ctx, name, strings.NewReader("artifact of "+name))
		if err != nil {
			h.t.Fatal(err)
		}
		h.digest[name], h.changed[name] = digest, strings.Trim(strconv.Quote(encodeDocument(workflowDocument(name, "another text"))), `"`)
		if got := runCLI(h.t, "run", name, "--data", filepath.Join(h.dir, "data"), "--input", "go=true", "--input", "artifact="+digest, "--wait"); got.code != 0 {
			h.t.Fatal(got.out, got.stderr)
		}
	}
}

func (h *rolesServer) connect(file string) (*bus.Conn, *bus.Credential) {
	h.t.Helper()
	cred, err := bus.ReadCredential(file)
	if err != nil {
		h.t.Fatal(err)
	}
	conn, err := bus.Connect(h.t.Context(), cred)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(conn.Close)
	return conn, cred
}

// newRevokedCaller returns a caller with a revoked credential and checks that the
// bus rejects it.
func (h *rolesServer) newRevokedCaller() *testCaller {
	h.t.Helper()
	p := &testCaller{name: "gone", server: h, credentialFile: h.createCredential(bus.KindUser, "gone")}
	h.adminRequest(h.t, events.VerbAuthRevoke, events.RevokePrincipal{Kind: bus.KindUser, Name: p.name}, nil)
	var err error
	if p.cred, err = bus.ReadCredential(p.credentialFile); err != nil {
		h.t.Fatal(err)
	}
	if conn, err := bus.Connect(h.t.Context(), p.cred); err == nil {
		conn.Close()
		h.t.Error("the bus lets in who shows a credential that was revoked")
	}
	return p
}

// breakGlass starts two payroll runs as starter and applies an emergency override to
// each as breaker.
func (h *rolesServer) breakGlass(starter, breaker *bus.Conn) {
	h.t.Helper()
	h.glass = map[string]*events.RunView{}
	for _, fate := range []string{"reviewed", "unreviewed"} {
		v := new(events.RunView)
		if _, err := starter.Request(h.t.Context(), events.VerbStart, events.StartRun{ID: fate, Workflow: "payroll"}, v); err != nil {
			h.t.Fatal(err)
		}
		if _, err := breaker.Request(h.t.Context(), events.VerbBreakGlass, events.BreakGlass{ID: fate, Run: v.ID, Environment: "payroll-production", Reason: "a drill"}, nil); err != nil {
			h.t.Fatal(err)
		}
		h.glass[fate] = v
	}
}

// adminRequest sends a request as the administrator.
func (h *rolesServer) adminRequest(t *testing.T, verb string, request, result any) {
	t.Helper()
	if _, err := h.admin.Request(t.Context(), verb, request, result); err != nil {
		t.Errorf("%s: %v", verb, err)
	}
}

// createCredential creates a credential and returns its file.
func (h *rolesServer) createCredential(kind, name string) string {
	h.t.Helper()
	var cred bus.Credential
	h.adminRequest(h.t, events.VerbAuthAdd, events.AddPrincipal{Kind: kind, Name: name}, &cred)
	file := filepath.Join(h.dir, name+".json")
	if err := cred.Write(file); err != nil {
		h.t.Fatal(err)
	}
	return file
}
