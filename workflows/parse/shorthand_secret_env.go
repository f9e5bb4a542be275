package parse

import (
	"fmt"
	"regexp"
	"slices"

	"github.com/penstock-cd/penstock/workflows"
)

// secretEnvTargets are the targets that pass secret:NAME in env to the application.
var secretEnvTargets = []string{"command", "docker", "kubernetes", "local"}

var variableNamePattern = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// expandSecretEnv adds each entry of an environment's secretEnv to its secrets and to the
// env of its target.
func (d *decoder) expandSecretEnv(spec *workflows.EnvironmentSpec) {
	const path = "spec.secretEnv"
	if len(spec.SecretEnv) == 0 {
		return
	}
	variables := targetVariables(spec.Target)
	if variables == nil {
		d.errorAt(d.nodesByPath[path].key, path, "misplaced-key", "secretEnv needs a local, docker, kubernetes or command target, without compose", "use secrets instead")
		return
	}
	if spec.Secrets == nil {
		spec.Secrets = map[string]string{}
	}
	for _, name := range sortedKeys(spec.SecretEnv) {
		at := workflows.Join(path, name)
		_, isSecret := spec.Secrets[name]
		_, isVariable := variables[name]
		switch written := d.nodesByPath[at]; {
		case !variableNamePattern.MatchString(name):
			d.errorAt(written.key, at, "bad-name", fmt.Sprintf("%q is not a valid environment variable name", name), "use letters, digits and underscores")
		case isSecret || isVariable:
			d.errorAt(written.key, at, "duplicate-key", name+" is also defined in secrets or in the target's env", "keep one of them")
		default:
			spec.Secrets[name], variables[name] = spec.SecretEnv[name], "secret:"+name
			d.nodesByPath[workflows.Join("spec.secrets", name)] = written // for problems with the reference
		}
	}
}

// targetVariables returns the env of a target, and adds it if it is missing. It returns
// nil if the target cannot pass secrets in it.
func targetVariables(target map[string]any) map[string]any {
	kinds := sortedKeys(target)
	if len(kinds) == 0 || !slices.Contains(secretEnvTargets, kinds[0]) {
		return nil
	}
	if target[kinds[0]] == nil {
		target[kinds[0]] = map[string]any{}
	}
	settings, _ := target[kinds[0]].(map[string]any)
	if settings == nil || settings["compose"] != nil {
		return nil
	}
	if settings["env"] == nil {
		settings["env"] = map[string]any{}
	}
	variables, _ := settings["env"].(map[string]any)
	return variables
}
