package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

// TestPermissions_CoverEveryRoute fails for any HTTP route that is missing from
// allRequests.
func TestPermissions_CoverEveryRoute(t *testing.T) {
	var doc struct{ Paths map[string]map[string]any }
	if err := json.Unmarshal(getUnauthenticated(t, "/openapi.json"), &doc); err != nil {
		t.Fatal(err)
	}
	covered := map[string]bool{}
	for _, r := range allRequests {
		route, _, _ := strings.Cut(r.route, "?")
		covered[strings.NewReplacer("Workflow/WORKFLOW", "{kind}/{name}", "WORKFLOW", "{workflow}", "RUN", "{run}", "ENVIRONMENT", "{environment}", "connections/none", "connections/{name}", "flags/banner", "flags/{flag}",
			"incoming-events/latest", "incoming-events/{event}").Replace(route)] = true
	}
	for path, methods := range doc.Paths {
		for method := range methods {
			if route := strings.ToUpper(method) + " " + path; !covered[route] && !slices.Contains(exemptRoutes, route) {
				t.Errorf("nobody says who may ask for %s: add it to allRequests", route)
			}
		}
	}
}

// exemptRoutes are public or have their own tests.
var exemptRoutes = []string{
	"GET /flags/{environment}/changes",
	"GET /livez",
	"GET /openapi.json",
	"GET /readyz",
	"GET /v1/events",
	"POST /flags/{environment}/ofrep/v1/evaluate/flags",
	"POST /flags/{environment}/ofrep/v1/evaluate/flags/{key}",
	"POST /v1/ci/login",
	"POST /v1/webhooks/git",
	"POST /v1/webhooks/{connection}",
}
