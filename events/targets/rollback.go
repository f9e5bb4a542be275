package targets

// RollbackStrategy returns the strategy that restores a version fastest, given the
// strategy that first deployed it. If it returns canary, the rollback is one task
// with step 1 and weight 100. An unknown kind keeps the original strategy.
func RollbackStrategy(kind string, settings map[string]any, original string) string {
	switch {
	case original == "recreate": // two versions may not be able to run together
		return original
	case kind == "git", kind == "docker" && hasSetting(settings, "compose"):
		return "recreate" // these targets support no other strategy
	case kind == "local", kind == "docker":
		return "blue-green" // rolling would keep traffic on the bad version until its last instance is replaced
	case kind == "command" && original == "canary" && !hasSetting(settings, "shift"):
		return "blue-green" // the target no longer has a shift command, and recreate would cause downtime
	}
	// Keep the original strategy. A command target may not support another one. On
	// Kubernetes, blue-green needs a Service, and only canary clears the steps of an
	// Argo Rollout.
	return original
}
