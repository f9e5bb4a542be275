package main

import "slices"

// The rules of docs/permissions.md, "Keys of Roles", as a reader takes them: written apart
// from package workflows, so that a difference between the page and what the
// server does shows in TestWhoMayDoWhat.

// line is a line under permissions. A limit that is nil does not stand there.
type line struct {
	Roles        []string          `json:"roles"`
	Allow        []string          `json:"allow"`
	Workflows    []string          `json:"workflows,omitzero"`
	Environments []string          `json:"environments,omitzero"`
	Labels       map[string]string `json:"labels,omitzero"`
	Definitions  []string          `json:"definitions,omitzero"`
}

// thing is what a request is about.
type thing struct {
	workflow    string   // whose run it is, or that is brought
	environment string   // that is held or freed
	document    string   // that is brought: KIND/NAME
	enters      []string // environments that runs of the workflow can enter
}

// labels of the environments in the test.
var labels = map[string]map[string]string{"shop-staging": {"team": "shop"}, "shop-production": {"team": "shop"}}

// matchesAny reads patterns with a star at one end.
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

// covers: a line without limits covers everything. A line with limits covers
// what one of them names, where all limits that apply to it fit.
func (l line) covers(t thing) bool {
	places := t.enters
	if t.environment != "" {
		places = []string{t.environment}
	}
	in := l.Environments != nil || l.Labels != nil
	inside := !slices.ContainsFunc(places, func(place string) bool {
		for name, value := range l.Labels {
			if labels[place][name] != value {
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

// gives reports whether one of the lines allows an action. Without an owner, a
// line that is limited to workflows alone is limited for runs only.
func gives(lines []line, action string, t thing, owned bool) bool {
	return slices.ContainsFunc(lines, func(l line) bool {
		if !slices.Contains(l.Allow, action) && !slices.Contains(l.Allow, "*") {
			return false
		}
		wide := !owned && l.Workflows != nil && l.Environments == nil && l.Labels == nil && l.Definitions == nil
		return l.covers(t) || wide && (t.workflow == "" || t.document != "")
	})
}

// reading are requests for what is read with runs and definitions. Where there is no
// owner, everybody reads definitions and what the server is. Events have a test in
// package service: to read them for everybody takes long. A list of runs is longer than
// a page, since everybody has started some.
var reading = []request{
	{"run.list", `{"workflow":"WORKFLOW","limit":60}`, "GET /v1/runs?workflow=WORKFLOW&limit=60", "", "workflow", "waiting", "RUN", reads},
	{"run.get", `{"run":"RUN"}`, "GET /v1/runs/RUN", "", "workflow", "waiting", "", reads},
	{"run.why", `{"run":"RUN"}`, "GET /v1/runs/RUN/why", "", "workflow", "waiting", "", reads},
	{"channel.preview", `{"channel":"none","run":"RUN"}`, "", "", "workflow", "waiting", "", reads},
	{"run.records", `{"run":"RUN"}`, "GET /v1/runs/RUN/records", "", "workflow", "waiting", "", reads},
	{"run.output", `{"run":"RUN"}`, "GET /v1/runs/RUN/output", "", "workflow", "waiting", "", reads},
	{"run.eval", `{"run":"RUN","expression":"state"}`, "GET /v1/runs/RUN/eval?expression=state", "", "workflow", "waiting", "", reads},
	{"run.verify", `{"run":"RUN"}`, "GET /v1/runs/RUN/verify", "", "workflow", "waiting", "", reads},
	{"run.changes", `{"run":"RUN"}`, "GET /v1/runs/RUN/changes", "", "workflow", "waiting", "", reads},
	{"workflow.drawing", `{"run":"RUN"}`, "GET /v1/runs/RUN/drawing", "", "workflow", "waiting", "", reads},
	{"event.list", `{"run":"RUN","whole":true}`, "", "", "workflow", "waiting", "", reads},
	{"run.reviews", `{}`, "GET /v1/reviews", "", "payroll", "unreviewed", "RUN", reads},
	{"artifact.read", `{"digest":"DIGEST"}`, "", "", "workflow", "", "", fetches},

	{"definition.show", `{"kind":"Workflow","name":"WORKFLOW"}`, "GET /v1/definitions/Workflow/WORKFLOW", "", "workflow", "", "MARK", readsDefinition},
	{"definition.read", `{}`, "", "", "workflow", "", "MARK", unlessOwned(readsDefinition)},
	{"workflow.drawing", `{"workflow":"WORKFLOW"}`, "GET /v1/workflows/WORKFLOW/drawing", "", "workflow", "", "", readsDefinition},
	{"workflow.list", `{}`, "GET /v1/workflows", "", "workflow", "", `"name":"WORKFLOW"`, readsDefinition},
	{"definition.list", `{}`, "GET /v1/definitions", "", "workflow", "", `"name":"WORKFLOW"`, unlessOwned(readsDefinition)},
	{"definition.show", `{"kind":"Environment","name":"ENVIRONMENT"}`, "GET /v1/definitions/Environment/ENVIRONMENT", "", "environment", "", "config of ENVIRONMENT", configures},
	{"definition.show", `{"kind":"Environment","name":"ENVIRONMENT"}`, "", "", "environment", "", `"name":"ENVIRONMENT"`, unlessOwned(anything)},
	{"definition.read", `{}`, "", "", "environment", "", "config of ENVIRONMENT", unlessOwned(configures)},
	{"definition.show", `{"kind":"Roles","name":"people"}`, "", "", "", "", "", readsRoles},
	{"definition.read", `{}`, "", "", "", "", "stand-in", unlessOwned(readsRoles)},

	{"environment.list", `{}`, "GET /v1/environments", "", "environment", "", "ENVIRONMENT", unlessOwned(anything)},
	{"environment.compare", `{"environment":"ENVIRONMENT","with":"shop-staging"}`, "GET /v1/environments/ENVIRONMENT/compare?with=shop-staging", "", "environment", "", "", unlessOwned(anything)},
	{"artifact.marks", `{}`, "GET /v1/marks", "", "", "", "", unlessOwned(anything)},
	{"environment.history", `{"environment":"ENVIRONMENT"}`, "GET /v1/environments/ENVIRONMENT/history", "", "environment", "", "", unlessOwned(anything)},
	{"environment.output", `{"environment":"ENVIRONMENT"}`, "GET /v1/environments/ENVIRONMENT/output", "", "environment", "", "", ofDeployed(reads)},
	{"flag.list", `{}`, "GET /v1/flags", "", "environment", "", "ENVIRONMENT", unlessOwned(anything)},
	{"flag.eval", `{"flag":"banner","environment":"ENVIRONMENT"}`, "POST /v1/flags/banner/eval", `{"environment":"ENVIRONMENT"}`, "environment", "", "", unlessOwned(anything)},
	{"measures.read", `{}`, "GET /v1/measures", "", "", "", "", unlessOwned(anything)},
	{"server.info", `{}`, "GET /v1/server", "", "", "", "", unlessOwned(anything)},
	{"access.me", `{}`, "GET /v1/me", "", "", "", "", func(p *asker, _ thing) bool { return p.person() }},
	{"access.read", `{}`, "GET /v1/access", "", "", "", "", action("run.read")},
	{"audit.definitions", `{}`, "GET /v1/audit/definitions", "", "", "", "", action("run.read")},
	{"audit.log", `{}`, "GET /v1/audit/log", "", "", "", "", action("run.read")},
	{"audit.export", `{"run":"none"}`, "", "", "", "", "", action("run.read")},
	{"audit.verify", `{"partition":7}`, "", "", "", "", "", action("run.read")},
	{"audit.report", `{"environment":"payroll-production","to":"BUILT"}`, "GET /v1/audit/report?environment=payroll-production&to=BUILT", "", "payroll", "", `"workflow":"payroll"`, reads},
	{"", "", "GET /metrics", "", "", "", "penstock_ready", func(*asker, thing) bool { return true }},
}

// unlessOwned is a rule that waits for an owner: until then everybody may.
func unlessOwned(may func(*asker, thing) bool) func(*asker, thing) bool {
	return func(p *asker, t thing) bool { return !p.owned && p.person() || may(p, t) }
}

// anything: names, states and rules of environments are for everybody with any
// permission.
func anything(p *asker, _ thing) bool {
	some := func(l line) bool { return l.Environments == nil || len(l.Environments) > 0 }
	return p.admin || p.name == "breaker" || slices.ContainsFunc(p.lines, some)
}

// readsDefinition: a workflow is for those who read its runs, and who may bring it.
func readsDefinition(p *asker, t thing) bool {
	return brings(p, t) || reads(p, t)
}

// configures: the configuration of an environment is for those who read a run that
// can enter it, and who may bring the environment.
func configures(p *asker, t thing) bool {
	for name, enters := range subjects {
		if slices.Contains(enters, t.environment) && reads(p, thing{workflow: name, enters: enters}) {
			return true
		}
	}
	return action("run.read")(p, t) || action("definitions.apply")(p, thing{document: "Environment/" + t.environment})
}

// readsRoles takes run.read without limits; who may bring Roles may do everything,
// or apply anything where there is no owner.
func readsRoles(p *asker, t thing) bool {
	return action("run.read")(p, t) || !p.owned && action("definitions.apply")(p, t)
}

// fetches: an artifact is for those who read a run that has it. That of shop-release
// has replaced the one of shop-preview. Without an owner it takes a permission on any run.
func fetches(p *asker, t thing) bool {
	if p.owned {
		return reads(p, t) || t.workflow == "shop-preview" && reads(p, thing{workflow: "shop-release", enters: subjects["shop-release"]})
	}
	return slices.ContainsFunc([]string{"run.read", "run.start", "run.approve", "run.cancel", "run.pause", "run.retry", "run.authors"}, func(name string) bool { return action(name)(p, thing{}) })
}
