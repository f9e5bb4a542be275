// Package targets says what each kind of target can do. Definitions are checked by
// it, and workers refuse by it what nobody has checked.
package targets

import "fmt"

// Strategy says why a target with some settings is not deployed to by a strategy,
// and what to write instead. Both are empty where it is, and for a kind that is
// not known.
func Strategy(kind string, settings map[string]any, strategy string) (why, hint string) {
	switch {
	case kind == "git" && strategy != "recreate":
		return notPossible("the environment replaces instances on its own", strategy), "set strategy: recreate"
	case kind == "docker" && given(settings, "compose") && strategy != "recreate":
		return notPossible("docker compose replaces the containers of a service", strategy), "set strategy: recreate, or deploy the image without compose"
	case kind == "command" && !given(settings, "shift") && strategy == "canary":
		return "a canary requires the shift command, which splits the traffic", "add it, or choose another strategy"
	}
	return "", ""
}

func notPossible(reason, strategy string) string {
	return fmt.Sprintf("%s, so the %s strategy is not supported", reason, strategy)
}

// Metric does the same for a provider of the metrics of a canary.
func Metric(kind, provider string) (why, hint string) {
	if (kind == "command" || kind == "kubernetes") && (provider == "router" || provider == "log") {
		return fmt.Sprintf("the %s target does not use Penstock's router or collect application output", kind), "use another provider: prometheus, http or command"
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
		hint = "read the logs where the application runs"
	}
	return fmt.Sprintf("workers cannot read application output on the %s target", kind), hint
}

func given(settings map[string]any, key string) bool {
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
