package kubernetes

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Annotations that order objects or mark them as hooks.
const (
	annotationHelmHook         = "helm.sh/hook"
	annotationHelmHookWeight   = "helm.sh/hook-weight"
	annotationArgoHook         = "argocd.argoproj.io/hook"
	annotationArgoDeletePolicy = "argocd.argoproj.io/hook-delete-policy"
	annotationArgoWave         = "argocd.argoproj.io/sync-wave"
)

// phase is a part of a deployment of plain manifests, as in Argo CD.
type phase int

const (
	phaseSetup phase = iota // what any other object may depend on
	phasePreSync
	phaseSync
	phasePostSync
)

var argoPhases = map[string]phase{"PreSync": phasePreSync, "Sync": phaseSync, "PostSync": phasePostSync}

// stage is a group of objects that are healthy before the next group is applied.
type stage struct {
	phase phase
	wave  int
}

func compareStages(a, b stage) int {
	return cmp.Or(cmp.Compare(a.phase, b.phase), cmp.Compare(a.wave, b.wave))
}

// annotationList returns the entries of a comma-separated annotation.
func annotationList(o *object, name string) []string {
	return strings.FieldsFunc(annotation(o, name), func(c rune) bool { return c == ',' || c == ' ' || c == '\n' || c == '\t' })
}

func isHelmHook(o *object) bool { return annotation(o, annotationHelmHook) != "" }

// hasHelmEvent reports whether o is a Helm hook for one of the events.
func hasHelmEvent(o *object, events ...string) bool {
	return slices.ContainsFunc(annotationList(o, annotationHelmHook), func(e string) bool { return slices.Contains(events, strings.ToLower(e)) })
}

// stageOf returns the stage of an object of plain manifests.
func (s envScope) stageOf(o *object) stage {
	wave, _ := strconv.Atoi(strings.TrimSpace(annotation(o, annotationArgoWave))) // selectHooks has validated it
	hooks := annotationList(o, annotationArgoHook)
	switch {
	case o.GetKind() == "Namespace" || isCRD(o) || s.isEnvironmentSecret(o):
		return stage{phase: phaseSetup}
	case len(hooks) == 1 && argoPhases[hooks[0]] != phaseSetup:
		return stage{argoPhases[hooks[0]], wave}
	case !isHelmHook(o):
		return stage{phaseSync, wave}
	}
	weight, _ := strconv.Atoi(annotation(o, annotationHelmHookWeight)) // Helm also treats an invalid weight as 0
	if hasHelmEvent(o, "pre-install", "pre-upgrade") {
		return stage{phasePreSync, weight}
	}
	return stage{phasePostSync, weight}
}

var helmEvents = []string{"pre-install", "post-install", "pre-upgrade", "post-upgrade", "pre-delete", "post-delete", "pre-rollback", "post-rollback", "test", "test-success", "test-failure"}

// selectHooks returns plain manifests without the hooks that a deployment does not
// run. It rejects the hooks that Penstock cannot honor.
func (x *clusterDeployment) selectHooks(objects []*object) (selected []*object, err error) {
	for _, o := range objects {
		if o.GetName() == "" && o.GetGenerateName() != "" && isJob(o) { // a fixed name lets another worker find the Job
			o.SetName(o.GetGenerateName() + "job")
			o.SetGenerateName("")
		}
		if err := validateHook(o); err != nil {
			return nil, err
		}
		switch {
		case slices.Contains(annotationList(o, annotationArgoHook), "Skip"):
			x.reporter.Note(fmt.Sprintf("skipping %s: it has %s: Skip", keyOf(o), annotationArgoHook))
		case annotation(o, annotationArgoHook) == "" && isHelmHook(o) && !hasHelmEvent(o, "pre-install", "post-install", "pre-upgrade", "post-upgrade"):
			x.reporter.Note(fmt.Sprintf("skipping %s: it is a %s hook", keyOf(o), annotation(o, annotationHelmHook)))
		default:
			selected = append(selected, o)
		}
	}
	return selected, nil
}

// validateHook rejects an object whose name, hook or wave is not supported.
func validateHook(o *object) error {
	if o.GetName() == "" {
		return manifestErrorf("a %s has no metadata.name; only Jobs can use generateName", o.GetKind())
	}
	if wave := strings.TrimSpace(annotation(o, annotationArgoWave)); wave != "" {
		if _, err := strconv.Atoi(wave); err != nil {
			return manifestErrorf("%s: %s must be an integer, but is %q", keyOf(o), annotationArgoWave, wave)
		}
	}
	hooks := annotationList(o, annotationArgoHook)
	switch {
	case slices.Contains(hooks, "Skip"):
	case len(hooks) > 1 || len(hooks) == 1 && argoPhases[hooks[0]] == phaseSetup:
		return manifestErrorf("%s: the Argo CD hook %s is not supported; use one of PreSync, Sync, PostSync and Skip, or move the work to a state of the workflow", keyOf(o), annotation(o, annotationArgoHook))
	case len(hooks) == 1 && !isJob(o) && (podSpecs(o) != nil || o.GetKind() == "Workflow"):
		return manifestErrorf("%s: only a Job can run as the Argo CD hook %s", keyOf(o), hooks[0])
	case len(hooks) == 0:
		for _, event := range annotationList(o, annotationHelmHook) {
			if !slices.Contains(helmEvents, strings.ToLower(event)) {
				return manifestErrorf("%s: unknown Helm hook %q", keyOf(o), event)
			}
		}
	}
	return nil
}
