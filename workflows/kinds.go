package workflows

import "github.com/penstock-cd/penstock/events"

// TaskKind declares a type of task that workers implement.
type TaskKind struct {
	Metadata Metadata     `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     TaskKindSpec `yaml:"spec" json:"spec" validate:"required"`
	Origin   Origin       `yaml:"-" json:"origin"`
}

// TaskKindSpec is the body of a TaskKind.
type TaskKindSpec struct {
	Runs    string            `yaml:"runs" json:"runs" validate:"required,oneof=once repeatable"` // once: the task must not run twice; repeatable: it is safe to run again
	Inputs  map[string]string `yaml:"inputs" json:"inputs,omitempty"`                             // name → Type; a final "?" makes it optional
	Outputs map[string]string `yaml:"outputs" json:"outputs,omitempty"`                           // name → Type; a final "?" makes it optional
	// Status is true if the worker can be queried for the result of a lost attempt.
	Status bool `yaml:"status" json:"status,omitempty"`
}

// ShippedKinds returns the built-in task kinds, whose workers come with Penstock.
func ShippedKinds() map[string]*TaskKind {
	kinds := map[string]*TaskKind{}
	for name, spec := range map[string]TaskKindSpec{
		"build": {Runs: events.RunsRepeatable,
			Inputs: map[string]string{"repository": "string", "commit": "string", "branch": "string?", "command": "list(string)?", "artifact": "string?", "since": "string?", "running": "list(string)?", "directory": "string?",
				"image": "string?", "dockerfile": "string?", "base": "string?", "platforms": "list(string)?",
				"buildArgs": "map(string)?", "stage": "string?", "buildSecrets": "map(string)?", "push": "bool?"},
			Outputs: map[string]string{"image": "string?", "digest": "string", "size": "int", "durationMs": "int", "name": "string",
				"commit": "string", "sbom": "string", "sbomComponents": "int", "provenance": "string?"}},
		"image": {Runs: events.RunsRepeatable,
			Inputs: map[string]string{"image": "string", "platforms": "list(string)?", "repository": "string?", "commit": "string?", "branch": "string?",
				"since": "string?", "running": "list(string)?"},
			Outputs: map[string]string{"image": "string", "digest": "string", "tag": "string", "size": "int", "platforms": "list(string)",
				"commit": "string?", "repository": "string?", "version": "string?", "created": "string?"}},
		"test": {Runs: events.RunsRepeatable,
			Inputs: map[string]string{"repository": "string", "commit": "string", "command": "list(string)?", "format": "string?",
				"report": "string?", "directory": "string?", "suite": "string?", "url": "string?", "saveReport": "bool?"},
			Outputs: map[string]string{"passed": "int", "failed": "int", "skipped": "int", "coverage": "double",
				"failures": "list(string)", "durationMs": "int", "report": "string?"}},
		"scan": {Runs: events.RunsRepeatable,
			Inputs: map[string]string{"artifact": "string?", "repository": "string?", "commit": "string?", "tools": "list(string)?",
				"database": "string?", "sarif": "string?", "licences": "list(string)?",
				"config": "list(string)?"}, // tools that may read their settings in the checkout
			Outputs: map[string]string{"critical": "int", "high": "int", "medium": "int", "low": "int", "total": "int",
				"findings": "list(map(any))", "tools": "list(string)", "report": "string",
				"checked": "bool?", "unchecked": "string?"}}, // whether vulnerabilities were looked up, and why not; older workers report neither
		"deploy": {Runs: events.RunsOnce, Status: true,
			Inputs: map[string]string{"artifact": "string", "strategy": "string", "args": "list(string)?", "env": "map(string)?",
				"health": "string?", "healthCommand": "list(string)?", "sticky": "bool?", "preview": "string?", "healthTimeout": "duration?", "bake": "duration?", "drain": "duration?", "instances": "int?",
				"healthHeaders": "map(string)?", "healthStatus": "int?", "healthInterval": "duration?", "plan": "string?",
				"artifacts": "map(string)?", "keep": "list(string)?", // set by the engine
				"action": "string?",                                  // "stop" or "remove" takes the artifact down
				"weight": "int?", "step": "int?", "undo": "string?"}, // set by the engine: traffic share, canary step, and the artifact to roll back
			Outputs: map[string]string{"url": "string", "artifact": "string", "previous": "string", "instances": "int", "durationMs": "int",
				"warning":  "string?",                  // what the target could not verify
				"requests": "int?", "errors": "int?"}}, // served by the new version so far
		"run": {Runs: events.RunsOnce, Status: true,
			Inputs:  map[string]string{"artifact": "string?", "args": "list(string)?", "command": "list(string)?", "env": "map(string)?", "service": "string?"},
			Outputs: map[string]string{"artifact": "string", "exitCode": "int", "output": "map(any)?"}},
		"sample": {Runs: events.RunsRepeatable,
			Inputs: map[string]string{"query": "map(string)", "metric": "string", "artifact": "string?",
				"version": "map(string)?", "baseline": "map(string)?", "window": "duration?",
				"cursor": "string?", "compare": "string?", "total": "string?"},
			Outputs: map[string]string{"value": "double", "baseline": "double?", "cursor": "string?",
				"total": "int?", "bad": "int?", "baselineTotal": "int?", "baselineBad": "int?", // to compare errors
				"bounds": "list(double)?", "buckets": "list(int)?", "baselineBuckets": "list(int)?"}}, // to compare latency
		"notify": {Runs: events.RunsRepeatable,
			Inputs: map[string]string{"channel": "string", "url": "string?", "title": "string?", "text": "string",
				"attempts": "int?",           // delivery attempts within the task
				"markup":   "list(string)?"}, // pieces of the text that keep their markup, in order
			Outputs: map[string]string{"sent": "bool", "service": "string?"}},
		"command": {Runs: events.RunsOnce,
			Inputs:  map[string]string{"run": "list(string)", "repository": "string?", "commit": "string?", "env": "map(string)?", "keepLock": "bool?"},
			Outputs: map[string]string{"exitCode": "int", "output": "map(any)?"}},
	} {
		kinds[name] = &TaskKind{Metadata: Metadata{Name: name, Description: "built into Penstock"}, Spec: spec}
	}
	kinds[planKind] = &TaskKind{Metadata: Metadata{Name: planKind, Description: "built into Penstock"}, Spec: planKindSpec(kinds["deploy"].Spec)}
	return kinds
}

// builtinInputDocs documents the inputs of the built-in kinds. The table in
// docs/tasks.md and the output of penstock show KIND are generated from it.
var builtinInputDocs = map[string]map[string]string{
	"build": {
		"repository": "Repository with the source: an absolute path on the worker, an https or ssh URL, or user@host:path.",
		"commit":     "Commit to build: its full hash, a tag or a branch.",
		"branch":     "Branch that must contain the commit, for rules that read artifact.branch. Default: the default branch if it contains the commit, otherwise a branch whose head is the commit.",
		"command":    "Program and arguments, without a shell. Default: go build with a go.mod, make with a Makefile.",
		"artifact":   "File that the command creates, relative to the root of the checkout; detected automatically for the default go build. The local target needs a single executable file and starts it with PORT set.",
		"directory":  "Working directory of the command within the checkout. Default: the root.",
		"since":      "Deployed commit. The authors of later commits are the authors of the change.",
		"running":    "Like since, for several environments. Set by the engine.",
		"image":      "Name of an image to build and push, without a tag. It is tagged with the commit, plus a suffix if buildArgs, stage or buildSecrets is set.",
		"dockerfile": "Dockerfile of the image, relative to the root of the checkout. Default: the one in directory, or none, for an image that contains only the program.",
		"base":       "Base image for a build without a Dockerfile: name@digest. Default: an image with only certificates.",
		"platforms":  "Platforms of the image, such as [linux/amd64, linux/arm64]. Default: the worker's platform.",

		"buildArgs":    "Values for the Dockerfile's ARG instructions. They are visible in the log and in the image's history.",
		"stage":        "Stage of a multi-stage Dockerfile to build. Default: the last one.",
		"buildSecrets": "Secrets for the Dockerfile's RUN --mount=type=secret, by ID. Each value is a secret input, or secret:npm for the state's secret npm.",
		"push":         "Whether to push the image. If false, a Dockerfile's image stays in the worker's Docker engine and can be deployed only there. Default: true.",
	},
	"image": {
		"image":      "Image that was built elsewhere: name:tag, name@digest or both.",
		"platforms":  "Platforms that the image must support, such as linux/arm64.",
		"repository": "Repository with its source, as for build. Without it, the authors of the change are unknown.",
		"commit":     "Commit that it was built from. Default: its label org.opencontainers.image.revision.",
		"branch":     "Branch that must contain the commit, as for build.",
		"since":      "Deployed commit, as for build.",
		"running":    "Like since, for several environments. Set by the engine.",
	},
	"test": {
		"repository": "Repository with the source, as for build.",
		"commit":     "Commit to test.",
		"command":    "Program and arguments, without a shell. Default: go test with a go.mod.",
		"format":     "Format of the report: go (go test -json) or junit (JUnit XML). Default: junit if report is set.",
		"report":     "JUnit file that the command writes, relative to the root of the checkout. Patterns can contain *, ? and ** (any directories).",
		"directory":  "Working directory of the command within the checkout. Default: the root.",
		"suite":      "Name of a test suite, such as smoke. Passed to the command in PENSTOCK_SUITE.",
		"saveReport": "Whether to store the JUnit files or the go test events as a ZIP file that the console offers for download. Default: false.",
		"url":        "URL to test. Passed to the command in PENSTOCK_URL.",
	},
	"scan": {
		"artifact":   "Digest of the artifact to scan, or an image with its digest. Either artifact or commit is required.",
		"repository": "Repository with the source, as for build.",
		"commit":     "Commit to scan.",
		"tools":      "Any of builtin, gitleaks, trivy, grype, osv-scanner and govulncheck, or auto for all that the worker has. Default: builtin, or none if sarif is set.",
		"database":   "Folder with OSV files for builtin and govulncheck, absolute or in the checkout. Default: the worker's PENSTOCK_OSV_DATABASE.",
		"sarif":      "Path in the checkout of a SARIF report from another tool. Needs repository and commit.",
		"licences":   "SPDX identifiers of forbidden licenses.",
		"config":     "Tools that may read their settings from the checkout. Default: none, because the author of a change could hide findings.",
	},
	"deploy": {
		"artifact":       "Digest of the artifact to deploy.",
		"artifacts":      "Every named artifact that must be live afterward. Set by the engine for a deployment with artifacts.",
		"keep":           "The names in artifacts that this deployment must leave as they are. Set by the engine.",
		"strategy":       "How the new version replaces the old one: recreate, rolling, blue-green or canary.",
		"args":           "Arguments for the application.",
		"env":            "Environment variables for the application, in addition to PORT. The value secret:db is replaced with the state's secret db.",
		"health":         "Path that returns 2xx or 3xx when the application is healthy, or tcp for a connection that stays open. Default: /healthz, unless healthCommand is set.",
		"healthHeaders":  "Headers for requests to the health path, such as Host or X-Forwarded-Proto.",
		"healthStatus":   "The only status of the health path that counts as healthy. Default: any 2xx or 3xx.",
		"healthInterval": "Time between health checks after startup. Default: 5s, or 10s for healthCommand.",
		"healthTimeout":  "How long an instance may take to become healthy. Default: 10s.",
		"bake":           "How long the new release must stay healthy with live traffic before the old one stops. If it does not, or if it fails clearly more requests on local or docker, traffic returns to the old one. Default: 3s.",
		"drain":          "How long an instance may take to finish its requests before it is stopped. Default: 5s.",
		"healthCommand":  "Instead of health: a program and arguments that exit with 0 when the application is healthy. It runs alongside the application, which then needs no port.",
		"sticky":         "Whether a cookie keeps each user on the instance that first served them. Default: false.",
		"preview":        "A header, such as 'X-Preview: yes', that routes a request to the canary regardless of its weight.",
		"instances":      "Number of instances. Default: 1.",
		"plan":           "Digest from a plan task. The deployment fails with plan_changed, before it changes anything, if it no longer matches that plan.",
		"weight":         "Percentage of traffic for a canary. Set by the engine.",
		"step":           "Number of the canary step. Set by the engine.",
		"undo":           "Artifact to roll back. Set by the engine.",
		"action":         "Set by the engine for penstock environments stop and remove.",
	},
	"plan": { // see ShippedInput for the other inputs
		"artifact":  "Digest of the artifact to deploy. Either artifact or artifacts is required.",
		"artifacts": "The deployment's named artifacts. Other names stay at their live version.",
	},
	"run": {
		"artifact": "Digest of the artifact to run. Default: the one that is live in the environment.",
		"args":     "Arguments for the application, instead of the target's. Either args or command is required.",
		"command":  "On docker: a program and arguments that replace the image's entrypoint.",
		"env":      "Environment variables in addition to the target's. The value secret:db is replaced with the state's secret db.",
		"service":  "In a Compose stack: the service to run. Default: the target's service.",
	},
	"sample": {
		"query":    "One provider (prometheus, http, router, log or command) and its query.",
		"metric":   "Name of the metric in the analysis.",
		"artifact": "Digest of the new version.",
		"version":  "Details of the new version: digest, repository, commit, branch, tag and deployment.run. Set by the engine.",
		"cursor":   "The cursor output of the metric's previous sample, where this one starts. Set by the engine.",
		"compare":  "errors or latency, to return counts for a statistical comparison.",
		"total":    "To compare errors from Prometheus: the counter of all requests.",
		"baseline": "The same details for the previous version. Set by the engine.",
		"window":   "Time range that the sample covers, which is the metric's every. Set by the engine. Default: 1m.",
	},
	"notify": {
		"channel":  "Display name of the channel.",
		"url":      "A shoutrrr URL, an https webhook, or a reference such as env:NAME or file:PATH, which the worker reads. Without it, only subscribers on the bus get the message.",
		"title":    "Title, for services that show one.",
		"text":     "Message.",
		"attempts": "Number of delivery attempts. Default: set by the worker.",
		"markup":   "Parts of the text that keep their markup, in order. All other text is shown literally.",
	},
	"command": {
		"run":        "Program and arguments. For a shell, use [sh, -c, '…'].",
		"repository": "Repository, as for build, to run in a fresh checkout. Default: an empty directory.",
		"commit":     "Commit to check out.",
		"keepLock":   "Keep the state's environment locked after a timeout or cancellation, because the work may be half done. Set it for migrations. Default: false.",
		"env":        "Additional environment variables for the program. The value secret:db is replaced with the state's secret db.",
	},
}

// ShowsInput returns a hint if an input of a built-in kind would expose a secret,
// and "" otherwise.
func ShowsInput(kind, input string) string {
	switch kind + "." + input {
	case "command.run", "build.command", "test.command":
		return "other users of the host can see program arguments; pass it in env of a command task"
	case "build.buildArgs", "build.stage":
		return "it is visible in the docker command's arguments and in the image's history; pass it in buildSecrets"
	case "deploy.args", "plan.args", "run.args", "run.command":
		return "other users of the host can see program arguments; pass it in env"
	case "notify.channel", "notify.title", "notify.text", "notify.markup":
		return "notifications are visible to their recipients"
	}
	return ""
}

// ShippedInput returns the description of an input of a built-in kind.
func ShippedInput(kind, input string) string {
	doc := builtinInputDocs[kind][input]
	if doc == "" && kind == planKind && builtinKinds[planKind].Spec.Inputs[input] != "" {
		return "The same value as in the deployment."
	}
	return doc
}

func (k *docChecker) checkTaskKind(t *TaskKind) {
	if t.Metadata.Name == "image" || t.Metadata.Name == runKind { // only a warning, because existing files define their own kinds with these names
		k.warnAtKey("metadata.name", "shipped-kind", "choose another name to use both", "task kind %q replaces the built-in kind", t.Metadata.Name)
	} else if ShippedKinds()[t.Metadata.Name] != nil && t.Metadata.Name != planKind { // the infrastructure starter defines its own plan
		k.errorAtValue("metadata.name", "shipped-kind", "choose another name", "task kind %q is built in and cannot be redefined", t.Metadata.Name)
	}
	for _, side := range []struct {
		path     string
		declared map[string]string
	}{{"spec.inputs", t.Spec.Inputs}, {"spec.outputs", t.Spec.Outputs}} {
		for _, name := range sortedKeys(side.declared) {
			k.checkFieldName(Join(side.path, name), name)
			plain, _ := Optional(side.declared[name])
			k.checkTypeName(Join(side.path, name), plain)
		}
	}
}

// typeNameHints maps type names from other languages to hints.
var typeNameHints = map[string]string{"number": "did you mean double?", "float": "did you mean double?",
	"integer": "did you mean int?", "int64": "did you mean int?", "boolean": "did you mean bool?",
	"str": "did you mean string?", "text": "did you mean string?", "object": "did you mean map(any)?",
	"list": "specify the element type: list(string)", "array": "specify the element type: list(string)",
	"map": "specify the value type: map(string)"}
