package main

import "slices"

// This file reimplements the Roles rules from docs/permissions-reference.md independently of
// package workflows, so that TestPermissions_MatchSpecification catches any
// difference between the documentation and the server.

// permission is one entry under permissions in Roles. A nil restriction is not set.
type permission struct {
	Roles        []string          `json:"roles"`
	Allow        []string          `json:"allow"`
	Workflows    []string          `json:"workflows,omitzero"`
	Environments []string          `json:"environments,omitzero"`
	Labels       map[string]string `json:"labels,omitzero"`
	Definitions  []string          `json:"definitions,omitzero"`
}

// resource is the subject of a request.
type resource struct {
	workflow    string   // the run's workflow, or the workflow to apply
	environment string   // the environment to hold or unlock
	document    string   // the definition to apply, as KIND/NAME
	enters      []string // environments that runs of the workflow can enter
}

// environmentLabels are the labels of the test environments.
var environmentLabels = map[string]map[string]string{"shop-staging": {"team": "shop"}, "shop-production": {"team": "shop"}}

// matchesAny reports whether name matches any pattern. A pattern may have a * at one
// end.
func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		n := len(p) - 1
		switch {
		case p == "*" || p == name:
			return true
		case n > 0 && p[n] == '*':
			return len(name) >= n && name[:n] == p[:n]
		case n > 0 && p[0] == '*':
			return len(name) >= n && name[len(name)-n:] == p[1:]
		}
		return false
	})
}

// covers reports whether the permission applies to t. An unrestricted permission
// covers everything. A restricted one covers t if it restricts at least one
// attribute of t, and t satisfies every restriction on its attributes.
func (l permission) covers(t resource) bool {
	places := t.enters
	if t.environment != "" {
		places = []string{t.environment}
	}
	in := l.Environments != nil || l.Labels != nil
	inside := !slices.ContainsFunc(places, func(place string) bool {
		for name, value := range l.Labels {
			if environmentLabels[place][name] != value {
				return true
			}
		}
		return l.Environments != nil && !matchesAny(l.Environments, place)
	})
	type limit struct{ stands, names, applies, fits bool }
	limits := []limit{
		{l.Workflows != nil, t.workflow != "", t.workflow != "", matchesAny(l.Workflows, t.workflow)},
		{l.Definitions != nil, t.document != "", t.document != "", matchesAny(l.Definitions, t.document)},
		{in, len(places) > 0 && t.document == "", len(places) > 0, inside},
	}
	limited, named := false, false
	for _, m := range limits {
		limited = limited || m.stands
		named = named || m.stands && m.names
		if m.stands && m.applies && !m.fits {
			return false
		}
	}
	return named || !limited
}

// grantsAction reports whether any of the permissions allows an action on t. If the
// installation has no owner, a permission that is restricted only by workflow limits
// access to runs, but not to definitions or environments.
func grantsAction(lines []permission, action string, t resource, owned bool) bool {
	return slices.ContainsFunc(lines, func(l permission) bool {
		if !slices.Contains(l.Allow, action) && !slices.Contains(l.Allow, "*") {
			return false
		}
		wide := !owned && l.Workflows != nil && l.Environments == nil && l.Labels == nil && l.Definitions == nil
		return l.covers(t) || wide && (t.workflow == "" || t.document != "")
	})
}

// readRequests are the requests that read runs and definitions. Without an owner,
// every user can read definitions and server information. Events are tested in
// package service, because reading them for every caller is slow. The run list
// exceeds one page, because every caller starts runs.
var readRequests = []apiRequest{
	{"run.list", `{"workflow":"WORKFLOW","limit":60}`, "GET /v1/runs?workflow=WORKFLOW&limit=60", "", "workflow", "waiting", "RUN", canReadRun},
	{"run.get", `{"run":"RUN"}`, "GET /v1/runs/RUN", "", "workflow", "waiting", "", canReadRun},
	{"run.why", `{"run":"RUN"}`, "GET /v1/runs/RUN/why", "", "workflow", "waiting", "", canReadRun},
	{"channel.preview", `{"channel":"none","run":"RUN"}`, "", "", "workflow", "waiting", "", canReadRun},
	{"run.records", `{"run":"RUN"}`, "GET /v1/runs/RUN/records", "", "workflow", "waiting", "", canReadRun},
	{"run.output", `{"run":"RUN"}`, "GET /v1/runs/RUN/output", "", "workflow", "waiting", "", canReadRun},
	{"run.eval", `{"run":"RUN","expression":"state"}`, "GET /v1/runs/RUN/eval?expression=state", "", "workflow", "waiting", "", canReadRun},
	{"run.verify", `{"run":"RUN"}`, "GET /v1/runs/RUN/verify", "", "workflow", "waiting", "", canReadRun},
	{"run.changes", `{"run":"RUN"}`, "GET /v1/runs/RUN/changes", "", "workflow", "waiting", "", canReadRun},
	{"run.results", `{"run":"RUN"}`, "GET /v1/runs/RUN/results", "", "workflow", "waiting", "", canReadRun},
	{"workflow.drawing", `{"run":"RUN"}`, "GET /v1/runs/RUN/drawing", "", "workflow", "waiting", "", canReadRun},
	{"event.list", `{"run":"RUN","whole":true}`, "", "", "workflow", "waiting", "", canReadRun},
	{"run.reviews", `{}`, "GET /v1/reviews", "", "payroll", "unreviewed", "RUN", canReadRun},
	{"artifact.read", `{"digest":"DIGEST"}`, "", "", "workflow", "", "", canReadArtifact},

	{"definition.show", `{"kind":"Workflow","name":"WORKFLOW"}`, "GET /v1/definitions/Workflow/WORKFLOW", "", "workflow", "", "MARK", canReadWorkflow},
	{"definition.read", `{}`, "", "", "workflow", "", "MARK", enforcedWithOwner(canReadWorkflow)},
	{"workflow.drawing", `{"workflow":"WORKFLOW"}`, "GET /v1/workflows/WORKFLOW/drawing", "", "workflow", "", "", canReadWorkflow},
	{"workflow.list", `{}`, "GET /v1/workflows", "", "workflow", "", `"name":"WORKFLOW"`, canReadWorkflow},
	{"definition.list", `{}`, "GET /v1/definitions", "", "workflow", "", `"name":"WORKFLOW"`, enforcedWithOwner(canReadWorkflow)},
	{"definition.show", `{"kind":"Environment","name":"ENVIRONMENT"}`, "GET /v1/definitions/Environment/ENVIRONMENT", "", "environment", "", "config of ENVIRONMENT", canReadEnvironmentConfig},
	{"definition.show", `{"kind":"Environment","name":"ENVIRONMENT"}`, "", "", "environment", "", `"name":"ENVIRONMENT"`, enforcedWithOwner(hasAnyPermission)},
	{"definition.read", `{}`, "", "", "environment", "", "config of ENVIRONMENT", enforcedWithOwner(canReadEnvironmentConfig)},
	{"definition.show", `{"kind":"Roles","name":"people"}`, "", "", "", "", "", canReadRoles},
	{"definition.read", `{}`, "", "", "", "", "stand-in", enforcedWithOwner(canReadRoles)},

	{"environment.list", `{}`, "GET /v1/environments", "", "environment", "", "ENVIRONMENT", enforcedWithOwner(hasAnyPermission)},
	{"environment.compare", `{"environment":"ENVIRONMENT","with":"shop-staging"}`, "GET /v1/environments/ENVIRONMENT/compare?with=shop-staging", "", "environment", "", "", enforcedWithOwner(hasAnyPermission)},
	{"artifact.marks", `{}`, "GET /v1/marks", "", "", "", "", enforcedWithOwner(hasAnyPermission)},
	{"environment.history", `{"environment":"ENVIRONMENT"}`, "GET /v1/environments/ENVIRONMENT/history", "", "environment", "", "", enforcedWithOwner(hasAnyPermission)},
	{"environment.output", `{"environment":"ENVIRONMENT"}`, "GET /v1/environments/ENVIRONMENT/output", "", "environment", "", "", forDeployingWorkflow(canReadRun)},
	{"environment.instances", `{"environment":"ENVIRONMENT"}`, "GET /v1/instances?environment=ENVIRONMENT", "", "environment", "", "127.0.0.1:20417", forDeployingWorkflow(canReadRun)},
	{"flag.list", `{}`, "GET /v1/flags", "", "environment", "", "ENVIRONMENT", enforcedWithOwner(hasAnyPermission)},
	{"flag.eval", `{"flag":"banner","environment":"ENVIRONMENT"}`, "POST /v1/flags/banner/eval", `{"environment":"ENVIRONMENT"}`, "environment", "", "", enforcedWithOwner(canReadFlag)},
	{"measures.read", `{}`, "GET /v1/measures", "", "", "", "", enforcedWithOwner(hasAnyPermission)},
	{"definition.backtest", `{"to":"2020-01-02T00:00:00Z",` + backtestBody[1:], "POST /v1/backtest?since=2020-01-01&until=2020-01-02", backtestBody, "", "", "", enforcedWithOwner(hasAnyPermission)},
	{"server.info", `{}`, "GET /v1/server", "", "", "", "", enforcedWithOwner(hasAnyPermission)},
	{"event.incoming", `{"limit":1}`, "GET /v1/incoming-events?limit=1", "", "", "", "", enforcedWithOwner(requiresAction("run.read"))},
	{"event.show", `{"event":"latest"}`, "GET /v1/incoming-events/latest", "", "", "", "", enforcedWithOwner(requiresAction("run.read"))},
	{"access.me", `{}`, "GET /v1/me", "", "", "", "", func(p *testCaller, _ resource) bool { return p.isPerson() }},
	{"access.read", `{}`, "GET /v1/access", "", "", "", "", requiresAction("run.read")},
	{"audit.definitions", `{}`, "GET /v1/audit/definitions", "", "", "", "", requiresAction("run.read")},
	{"audit.log", `{}`, "GET /v1/audit/log", "", "", "", "", requiresAction("run.read")},
	{"audit.export", `{"run":"none"}`, "", "", "", "", "", requiresAction("run.read")},
	{"audit.verify", `{"partition":7}`, "", "", "", "", "", requiresAction("run.read")},
	{"audit.deployments", `{"environment":"payroll-production"}`, "", "", "", "", "", enforcedWithOwner(hasAnyPermission)},
	{"commit.status", `{"commit":"0123abc"}`, "", "", "", "", "", enforcedWithOwner(hasAnyPermission)},
	{"audit.report", `{"environment":"payroll-production","to":"BUILT"}`, "GET /v1/audit/report?environment=payroll-production&to=BUILT", "", "payroll", "", `"workflow":"payroll"`, canReadRun},
	{"", "", "GET /metrics", "", "", "", "penstock_ready", func(*testCaller, resource) bool { return true }},
}

// backtestBody is a request for a backtest. Package engine tests which runs it covers.
const backtestBody = `{"files":[{"name":"k.yaml","content":"{apiVersion: penstock/v1, kind: TaskKind, metadata: {name: unused}, spec: {runs: once}}"}]}`

// enforcedWithOwner returns a rule that allows every user until the installation has
// an owner, and applies may afterward.
func enforcedWithOwner(may func(*testCaller, resource) bool) func(*testCaller, resource) bool {
	return func(p *testCaller, t resource) bool { return !p.hasOwner && p.isPerson() || may(p, t) }
}

// hasAnyPermission reports whether p has any permission, which is enough to read the
// names, states and rules of environments.
func hasAnyPermission(p *testCaller, _ resource) bool {
	some := func(l permission) bool { return l.Environments == nil || len(l.Environments) > 0 }
	return p.admin || p.name == "breaker" || slices.ContainsFunc(p.permissions, some)
}

// canReadWorkflow reports whether p can read the workflow's runs or apply the
// workflow.
func canReadWorkflow(p *testCaller, t resource) bool {
	return canApplyWorkflow(p, t) || canReadRun(p, t)
}

// canReadEnvironmentConfig reports whether p can read a run that can enter the
// environment, or apply the environment.
func canReadEnvironmentConfig(p *testCaller, t resource) bool {
	for name, enters := range testWorkflows {
		if slices.Contains(enters, t.environment) && canReadRun(p, resource{workflow: name, enters: enters}) {
			return true
		}
	}
	return requiresAction("run.read")(p, t) || requiresAction("definitions.apply")(p, resource{document: "Environment/" + t.environment})
}

// canReadFlag reports whether p can read or apply the definition of the flag.
func canReadFlag(p *testCaller, _ resource) bool {
	flag := resource{document: "Flag/banner"}
	return requiresAction("run.read")(p, flag) || requiresAction("definitions.apply")(p, flag)
}

// canReadRoles requires unrestricted run.read. A user who can apply Roles either has
// full access or, without an owner, can apply anything.
func canReadRoles(p *testCaller, t resource) bool {
	return requiresAction("run.read")(p, t) || !p.hasOwner && requiresAction("definitions.apply")(p, t)
}

// canReadArtifact reports whether p can read a run that refers to the artifact. The
// artifact of shop-preview is also referenced by the shop-release run that replaced
// it. If the installation has no owner, p needs a permission that covers all runs.
func canReadArtifact(p *testCaller, t resource) bool {
	if p.hasOwner {
		return canReadRun(p, t) || t.workflow == "shop-preview" && canReadRun(p, resource{workflow: "shop-release", enters: testWorkflows["shop-release"]})
	}
	return slices.ContainsFunc([]string{"run.read", "run.start", "run.approve", "run.cancel", "run.pause", "run.retry", "run.authors"}, func(name string) bool { return requiresAction(name)(p, resource{}) })
}
