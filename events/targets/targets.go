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
	case map[string]any:
		return len(v) > 0
	}
	return true
}
