package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// principals maps each test user to the permissions of the role with the same name.
var principals = map[string][]permission{
	"starter":   {{Allow: []string{"run.start"}}},
	"approver":  {{Allow: []string{"run.approve"}}},
	"canceller": {{Allow: []string{"run.cancel"}}},
	"pauser":    {{Allow: []string{"run.pause"}}},
	"retrier":   {{Allow: []string{"run.retry"}}},
	"namer":     {{Allow: []string{"run.authors"}}},
	"auditor":   {{Allow: []string{"run.read"}}},
	"applier":   {{Allow: []string{"definitions.apply"}}},
	"publisher": {{Allow: []string{"event.publish"}}},
	"freer":     {{Allow: []string{"environment.free"}}},
	"holder":    {{Allow: []string{"environment.hold"}}},
	"platform":  {{Allow: []string{"*"}}},
	"stranger":  {},
	"breaker":   {}, // can use an emergency override in payroll-production

	"shop-reader":  {{Allow: []string{"run.read"}, Workflows: []string{"shop*"}}},
	"shop-owner":   {{Allow: []string{"*"}, Workflows: []string{"shop*"}}},
	"shop-staging": {{Allow: []string{"*"}, Environments: []string{"shop-staging"}}},
	"shop-labels":  {{Allow: []string{"*"}, Labels: map[string]string{"team": "shop"}}},
	"shop-both":    {{Allow: []string{"*"}, Workflows: []string{"shop*"}, Environments: []string{"*-production"}}},
	"releaser":     {{Allow: []string{"run.approve"}, Environments: []string{"*-production"}}},
	"shop-source":  {{Allow: []string{"definitions.apply"}, Definitions: []string{"Workflow/shop*"}}},
	"nothing":      {{Allow: []string{"*"}, Environments: []string{}}},
	"two":          {{Allow: []string{"run.start"}, Workflows: []string{"tidy"}}, {Allow: []string{"environment.hold"}, Environments: []string{"payroll*"}}},
}

// serviceAccounts maps each non-user principal to its credential kind. They have no
// user permissions.
var serviceAccounts = map[string]string{"builder": bus.KindWorker, "pager": bus.KindPublisher}

// testWorkflows maps each test workflow to the environments that its runs enter.
var testWorkflows = map[string][]string{"shop-preview": {"shop-staging"}, "shop-release": {"shop-staging", "shop-production"}, "payroll": {"payroll-production"}, "tidy": nil}

// TestPermissions_MatchSpecification sends every request as every principal and
// compares the results with the documented rules.
func TestPermissions_MatchSpecification(t *testing.T) {
	h := newRolesServer(t)
	callers := map[string]*testCaller{"admin": {kind: bus.KindAdmin, admin: true, credentialFile: filepath.Join(h.dir, "data", engine.AdminFile)}}
	for name, lines := range principals {
		callers[name] = &testCaller{kind: bus.KindUser, permissions: lines, credentialFile: h.createCredential(bus.KindUser, name)}
	}
	for name, kind := range serviceAccounts {
		callers[name] = &testCaller{kind: kind, credentialFile: h.createCredential(kind, name)}
	}
	for name, p := range callers {
		p.name, p.server = name, h
		p.conn, p.cred = h.connect(p.credentialFile)
	}
	callers["gone"] = h.newRevokedCaller()
	h.breakGlass(callers["starter"].conn, callers["breaker"].conn)
	for i, name := range slices.Sorted(maps.Keys(callers)) {
		callers[name].index = i
	}
	for _, owned := range []bool{true, false} {
		t.Run("owner "+strconv.FormatBool(owned), func(t *testing.T) {
			if !owned {
				skipUnlessLong(t)
				h.adminRequest(t, events.VerbOwner, events.NameOwner{None: true}, nil)
			}
			var all sync.WaitGroup
			for _, p := range callers {
				p.t, p.hasOwner, p.runs = t, owned, map[string]*events.RunView{}
				all.Go(p.checkAllRequests)
			}
			all.Wait()
			for _, name := range cliCallers {
				callers[name].checkCLIPermissions(t)
			}
		})
	}
}

// checkAllRequests sends every request as p. In long tests, it uses both the bus and
// HTTP; otherwise, callers alternate between the two.
func (p *testCaller) checkAllRequests() {
	for i, r := range allRequests {
		onBus, overHTTP := r.verb != "" && p.conn != nil, r.route != ""
		if onBus && overHTTP && os.Getenv("PENSTOCK_LONG") == "" {
			onBus = (i+p.index)%2 == 0
			overHTTP = !onBus
		}
		for _, about := range resourcesFor(r) {
			want := r.allowed(p, about)
			fill := func(text string) string { return p.expandPlaceholders(text, r, about) }
			if onBus {
				if got := p.allowedOnBus(r.verb, fill(r.payload), fill(r.wantInResponse)); got != want {
					p.t.Errorf("%s: %s %s of %s: %t, the documentation says %t", p.name, r.verb, r.payload, about.workflow+about.environment, got, want)
				}
			}
			if overHTTP {
				if got := p.allowedOverHTTP(fill(r.route), fill(r.body), fill(r.wantInResponse)); got != want {
					p.t.Errorf("%s: %s of %s: %t, the documentation says %t", p.name, r.route, about.workflow+about.environment, got, want)
				}
			}
		}
	}
}

// resourcesFor returns the resources to send r for.
func resourcesFor(r apiRequest) (all []resource) {
	switch r.scope {
	case "workflow":
		for _, name := range slices.Sorted(maps.Keys(testWorkflows)) {
			all = append(all, resource{workflow: name, enters: testWorkflows[name]})
		}
	case "environment":
		for _, name := range []string{"shop-staging", "shop-production", "payroll-production"} {
			all = append(all, resource{environment: name})
		}
	default:
		all = []resource{{workflow: r.scope, enters: testWorkflows[r.scope]}}
	}
	return all
}

// TestPermissions_CoverEveryVerb fails for any bus verb that is missing from
// allRequests.
func TestPermissions_CoverEveryVerb(t *testing.T) {
	verbs := map[string]bool{}
	files, err := filepath.Glob("../../events/*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(parsed, func(n ast.Node) bool {
			if v, ok := n.(*ast.ValueSpec); ok && strings.HasPrefix(v.Names[0].Name, "Verb") && len(v.Values) == 1 {
				if text, ok := v.Values[0].(*ast.BasicLit); ok {
					verbs[strings.Trim(text.Value, `"`)] = true
				}
			}
			return true
		})
	}
	for _, r := range allRequests {
		delete(verbs, r.verb)
	}
	for _, verb := range slices.Sorted(maps.Keys(verbs)) {
		t.Errorf("nobody says who may ask for %s: add it to allRequests", verb)
	}
}
