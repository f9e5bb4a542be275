// Package targets says what each kind of target can do. Definitions are checked by
// it, and workers refuse by it what nobody has checked.
package targets

import (
	"fmt"
	"strings"
)

// Strategy says why a target with some settings is not deployed to by a strategy,
// and what to write instead. Both are empty where it is, and for a kind that is
// not known.
func Strategy(kind string, settings map[string]any, strategy string) (why, hint string) {
	switch {
	case kind == "git" && strategy != "recreate":
		return notPossible("the environment replaces instances by itself", strategy), "write strategy: recreate"
	case kind == "docker" && given(settings, "compose") && strategy != "recreate":
		return notPossible("docker compose replaces the containers of a service", strategy), "write strategy: recreate, or deploy the image without compose"
	case kind == "command" && !given(settings, "shift") && strategy == "canary":
		return "a canary needs the command shift, which shares out the traffic", "add it, or choose another strategy"
	}
	return "", ""
}

func notPossible(reason, strategy string) string {
	return fmt.Sprintf("%s, so the strategy %s is not possible", reason, strategy)
}

// Metric does the same for a provider of the metrics of a canary.
func Metric(kind, provider string) (why, hint string) {
	if (kind == "command" || kind == "kubernetes") && (provider == "router" || provider == "log") {
		return fmt.Sprintf("the target %s has no router of Penstock's, and keeps nothing that is printed", kind), "use another provider: prometheus, http or command"
	}
	return "", ""
}

// Output does the same for what applications print.
func Output(kind string) (why, hint string) {
	switch kind {
	case "local", "docker":
		return "", ""
	case "kubernetes":
		hint = "use kubectl logs"
	default:
		hint = "read it where they run"
	}
	return fmt.Sprintf("workers do not see what applications on the target %s print", kind), hint
}

func given(settings map[string]any, key string) bool {
	switch v := settings[key].(type) {
	case nil:
		return false
	case string:
		return v != ""
	case []any:
		return len(v) > 0
	}
	return true
}

// RollbackStrategy returns the strategy that restores a version fastest, given the
// strategy that first deployed it. If it returns canary, the rollback is one step
// with all of the traffic.
func RollbackStrategy(kind string, settings map[string]any, original string) string {
	if why, _ := Strategy(kind, settings, original); why != "" { // the target has changed since
		return "recreate"
	}
	if SingleArtifact(kind, settings) && original != "recreate" {
		return "blue-green"
	}
	return original
}

// SingleArtifact reports whether a target runs one artifact at a time, so that
// every deployment replaces the one before it.
func SingleArtifact(kind string, settings map[string]any) bool {
	return kind == "local" || kind == "docker" && !given(settings, "compose")
}

// Artifact explains why a target cannot deploy an artifact, or returns "".
func Artifact(kind, artifact string) string {
	image := strings.Contains(artifact, "@")
	if kind == "local" && image {
		return "the local target runs files, and this artifact is an image"
	}
	return ""
}
