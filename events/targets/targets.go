// Package targets describes the capabilities of each kind of target. It is used to
// validate definitions, and by workers to reject tasks that were not validated.
package targets

import "fmt"

// Strategy explains why a target with the given settings does not support a
// strategy, and suggests a fix. Both results are empty if it does, or if the kind is
// unknown.
func Strategy(kind string, settings map[string]any, strategy string) (why, hint string) {
	switch {
	case kind == "git" && strategy != "recreate":
		return unsupportedStrategyText("the environment replaces instances on its own", strategy), "set strategy: recreate"
	case kind == "docker" && hasSetting(settings, "compose") && strategy != "recreate":
		return unsupportedStrategyText("docker compose replaces the containers of a service", strategy), "set strategy: recreate, or deploy the image without compose"
	case kind == "command" && !hasSetting(settings, "shift") && strategy == "canary":
		return "a canary requires the shift command, which splits the traffic", "add it, or choose another strategy"
	}
	return "", ""
}

func unsupportedStrategyText(reason, strategy string) string {
	return fmt.Sprintf("%s, so the %s strategy is not supported", reason, strategy)
}

// Metric is like Strategy, but checks a provider of canary metrics.
func Metric(kind, provider string) (why, hint string) {
	if (kind == "command" || kind == "kubernetes") && (provider == "router" || provider == "log") {
		return fmt.Sprintf("the %s target does not use Penstock's router or collect application output", kind), "use another provider: prometheus, http or command"
	}
	return "", ""
}

// Output is like Strategy, but checks whether workers can read application logs.
func Output(kind string) (why, hint string) {
	switch kind {
	case "local", "docker":
		return "", ""
	case "kubernetes":
		hint = "use kubectl logs"
	default:
		hint = "read the logs where the application runs"
	}
	return fmt.Sprintf("workers cannot read application output on the %s target", kind), hint
}

// OutputWithSettings is like Output, but also considers the target's settings.
func OutputWithSettings(kind string, settings map[string]any) (why, hint string) {
	if kind == "docker" && hasSetting(settings, "compose") {
		return "workers cannot read the output of a Docker Compose stack", "use docker logs on the Docker host"
	}
	return Output(kind)
}

func hasSetting(settings map[string]any, key string) bool {
	switch v := settings[key].(type) {
	case nil:
		return false
	case string:
		return v != ""
	case []any:
		return len(v) > 0
	case map[string]any:
		return len(v) > 0
	}
	return true
}
