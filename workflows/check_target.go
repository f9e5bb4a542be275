package workflows

import (
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/targets"
)

// CodeInvalidTarget is the code of a problem that makes the built-in workers fail every
// deployment to a target. It is a warning, because servers have always accepted such
// definitions, and other workers may read them. penstock check reports it as an error.
const CodeInvalidTarget = "invalid-target"

// maxTargetProblems keeps the warnings about a target below maxProblems, which is an
// error.
const maxTargetProblems = 20

// targetsByProduct maps names that users may take for a kind of target to that kind.
var targetsByProduct = map[string]string{"k8s": "kubernetes", "kube": "kubernetes", "helm": "kubernetes", "kustomize": "kubernetes",
	"compose": "docker", "docker-compose": "docker", "podman": "docker", "gitops": "git", "argocd": "git", "flux": "git",
	"exec": "command", "script": "command", "shell": "command", "process": "local"}

// checkTarget checks the kind and the settings of an environment's target.
func (k *docChecker) checkTarget(e *Environment) {
	if e.Spec.CustomTarget || len(e.Spec.Target) != 1 {
		return
	}
	kind := sortedKeys(e.Spec.Target)[0]
	path, settings := Join("spec.target", kind), e.Spec.Target[kind]
	if _, known := targets.Settings(kind); !known {
		const custom = " For a target that your own worker implements, set customTarget: true"
		if near := Nearest(kind, targets.Kinds()); near != "" {
			k.warnAtKey(path, CodeInvalidTarget, "did you mean "+near+"?"+custom, "unknown kind of target %q", kind)
			kind = near // report the settings too, so that one edit fixes everything
		} else if meant := targetsByProduct[strings.ToLower(kind)]; meant != "" {
			k.warnAtKey(path, "unknown-target", "did you mean "+meant+"?"+custom, "unknown kind of target %q", kind)
		} else {
			k.warnAtKey(path, "unknown-target", "use one of "+strings.Join(targets.Kinds(), ", ")+"."+custom, "unknown kind of target %q", kind)
		}
	}
	k.warnTargetExpression(path, settings)
	problems := targets.Validate(kind, settings)
	for _, p := range problems[:min(len(problems), maxTargetProblems)] {
		k.reportTargetProblem(path, p)
	}
}

// warnTargetExpression warns about the first variable of a target that looks like an
// expression.
func (k *docChecker) warnTargetExpression(path string, settings any) {
	target, _ := settings.(map[string]any)
	env, _ := target["env"].(map[string]any)
	for _, name := range sortedKeys(env) {
		if value, _ := env[name].(string); strings.Contains(value, "${{") {
			k.warnAtValue(Join(path+".env", name), "target-expression", "write the value, or set env under the deployment's with", "a target's settings are not evaluated, so %s gets this text as it is", name)
			return
		}
	}
}

func (k *docChecker) reportTargetProblem(path string, p targets.Problem) {
	for _, step := range p.Path {
		switch step := step.(type) {
		case int:
			path = indexPath(path, step)
		case string:
			path = Join(path, step)
		}
	}
	code := CodeInvalidTarget
	if p.Tolerated {
		code = "target-spelling"
	}
	if near := Nearest(p.Given, p.Allowed); near != "" {
		p.Hint = "did you mean " + near + "?"
	} else if p.Allowed != nil {
		p.Hint = "use one of " + strings.Join(p.Allowed, ", ")
	}
	k.addProblem(Problem{Path: path, AtValue: p.AtValue, Warning: true, Code: code, Message: p.Message, Hint: p.Hint})
}

var targetSecretPattern = regexp.MustCompile(`^secret:([\w.-]+)$`)

// checkTargetSecrets reports variables of a target that refer to a secret that the
// deployment does not request.
func (k *docChecker) checkTargetSecrets(path string, b *Body, each *ForEach) {
	a := b.Doing()
	overrides := map[string]any{}
	if env := a.With["env"]; env != nil {
		var literal bool
		if overrides, literal = env.Value.(map[string]any); !literal { // an expression may override any variable
			return
		}
	}
	environments, _ := k.catalog.bodyEnvironments(b, each)
	for _, name := range environments {
		e := k.catalog.Environments[name]
		if e == nil || e.Spec.CustomTarget {
			continue
		}
		for _, kind := range []string{"local", "docker", "kubernetes", "command"} { // git resolves secrets only for its commands
			settings, _ := e.Spec.Target[kind].(map[string]any)
			env, _ := settings["env"].(map[string]any)
			for _, variable := range sortedKeys(env) {
				value, _ := env[variable].(string)
				ref := targetSecretPattern.FindStringSubmatch(value)
				if ref != nil && overrides[variable] == nil && !slices.Contains(a.Secrets, ref[1]) && e.Spec.SecretEnv[ref[1]] == "" {
					k.warnAtKey(path+".deploy", CodeInvalidTarget, "add "+ref[1]+" to the state's secrets",
						"the target of environment %s sets %s to secret %q, which this deployment does not request", name, variable, ref[1])
					return // one warning per deployment, because a forEach can have many environments
				}
			}
		}
	}
}
