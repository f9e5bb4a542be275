package targets

import "fmt"

// Plan is like Strategy, but checks whether an environment's target can plan a
// deployment.
func Plan(target map[string]any) (why, hint string) {
	const supported = "only the kubernetes target can plan a deployment"
	if len(target) == 0 {
		return "there is no target to plan for", supported
	}
	if len(target) > 1 { // invalid for another reason
		return "", ""
	}
	for kind := range target {
		if kind != "kubernetes" {
			return fmt.Sprintf("the %s target does not support plans", kind), supported
		}
	}
	return "", ""
}
