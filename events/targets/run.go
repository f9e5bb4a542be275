package targets

import "fmt"

// RunOnce is like Strategy, but checks whether an environment's target can run its
// application once, with the inputs command and service if the task sets them.
func RunOnce(target map[string]any, command, service bool) (why, hint string) {
	if len(target) == 0 {
		return "there is no target to run the application on", "add a local or docker target"
	}
	if len(target) > 1 { // invalid for another reason
		return "", ""
	}
	for kind, value := range target {
		settings, _ := value.(map[string]any)
		switch {
		case kind != "local" && kind != "docker":
			return fmt.Sprintf("the %s target does not support run tasks", kind), "use a local or docker target, or a command task"
		case command && kind == "local":
			return "command replaces an image's entrypoint, and the local target runs no image", "pass arguments to the application with args"
		case service && !hasSetting(settings, "compose"):
			return "service applies only to a Docker Compose stack", "remove service"
		case !service && hasSetting(settings, "services") && !hasSetting(settings, "service"):
			return "the target deploys several services", "set service to the one to run"
		}
	}
	return "", ""
}
