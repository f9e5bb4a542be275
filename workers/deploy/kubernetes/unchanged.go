package kubernetes

import (
	"context"
	"encoding/base64"
	"maps"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

func podTemplate(o *object) map[string]any { return mapField(o, "spec", "template") }

// keepUnchangedPods gives a workload its live pod template if only Penstock's own
// variables and labels would change, so that its pods do not restart.
func (x *clusterDeployment) keepUnchangedPods(ctx context.Context, r *release, existing map[objectID]*object) {
	live := x.Releases[x.Now.Live]
	upgradeHooks := filterObjects(r.hooks(), func(o *object) bool { return hasHelmEvent(o, "pre-upgrade") })
	changedConfig := changedConfigNames(slices.Concat(r.Objects, upgradeHooks), slices.Concat(live.allObjects(), live.hooks()))
	for _, o := range r.Objects {
		i := indexOf(live.allObjects(), o)
		if i < 0 || podTemplate(o) == nil || podSpecs(o) == nil || isJob(o) || existing[idOf(o)] == nil || usesConfig(o, changedConfig) {
			continue
		}
		if x.request.Redeploy == events.KindRestart && x.runsListedArtifact(r, o) {
			setField(o.Object, x.request.Run, "spec", "template", "metadata", "annotations", annotationRestart)
			continue
		}
		was, ignored := live.Objects[i], []string{variableArtifact}
		if !hasVariable(was, variableEnvironment) { // the pods were adopted as they are
			ignored = append(ignored, variableEnvironment)
			if r.isChart() && (x.Now.Live == preexistingRelease || maps.Equal(r.configVariables(), live.configVariables())) {
				ignored = append(ignored, variableConfigPrefix) // the chart already gets the config as values
			}
		}
		bare := withoutInjected(o, ignored)
		if reflect.DeepEqual(podTemplate(bare), podTemplate(withoutInjected(was, ignored))) {
			setField(o.Object, podTemplate(was), "spec", "template")
		} else if current := existing[idOf(o)]; !isManaged(current) { // the live object has server defaults, so let the server compare
			if result, err := x.cluster.dryRun(ctx, x.withHelmMetadata(r, bare), current); err == nil && reflect.DeepEqual(podTemplate(result), podTemplate(current)) {
				setField(o.Object, podTemplate(bare), "spec", "template")
			}
		}
	}
}

// annotationRestart, on a pod template, names the run that last restarted its pods.
const annotationRestart = "penstock.restart"

// runsListedArtifact reports whether a workload runs an artifact that the request sets.
func (x *clusterDeployment) runsListedArtifact(r *release, o *object) bool {
	listed := &release{Artifact: r.Artifact, Artifacts: slices.DeleteFunc(slices.Clone(r.Artifacts), func(a deployedArtifact) bool { return !driver.Listed(x.request).Has(a.Ref) })}
	return listed.isArtifactWorkload(o)
}

// configVariables returns the variables that carry the environment's config.
func (r *release) configVariables() map[string]string {
	variables := map[string]string{}
	if len(r.Artifacts) > 0 {
		maps.Copy(variables, r.Artifacts[0].Env)
	}
	maps.DeleteFunc(variables, func(name, _ string) bool { return !strings.HasPrefix(name, variableConfigPrefix) })
	return variables
}

func hasVariable(o *object, name string) bool {
	for _, pod := range podSpecs(o) {
		for _, c := range podContainers(pod) {
			if env, _ := c["env"].([]any); slices.ContainsFunc(env, func(v any) bool { return nameOf(v) == name }) {
				return true
			}
		}
	}
	return false
}

// withoutInjected returns a copy of a workload without the track label, the restart
// annotation and the variables that have one of the prefixes.
func withoutInjected(o *object, prefixes []string) *object {
	o = o.DeepCopy()
	unstructured.RemoveNestedField(o.Object, "spec", "template", "metadata", "labels", labelTrack)
	annotations := mapField(o, "spec", "template", "metadata", "annotations")
	if delete(annotations, annotationRestart); len(annotations) == 0 {
		unstructured.RemoveNestedField(o.Object, "spec", "template", "metadata", "annotations")
	}
	for _, pod := range podSpecs(o) {
		for _, c := range podContainers(pod) {
			env, _ := c["env"].([]any)
			env = slices.DeleteFunc(env, func(v any) bool {
				return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(nameOf(v), prefix) })
			})
			if c["env"] = env; len(env) == 0 {
				delete(c, "env")
			}
		}
	}
	return o
}

// changedConfigNames returns the names of the ConfigMaps and Secrets whose data
// differs between two releases.
func changedConfigNames(next, live []*object) (names []string) {
	for _, o := range next {
		if o.GetKind() != "ConfigMap" && o.GetKind() != "Secret" {
			continue
		}
		if i := indexOf(live, o); i >= 0 && !reflect.DeepEqual(configData(o), configData(live[i])) {
			names = append(names, o.GetName())
		}
	}
	return names
}

// configData returns the entries of a ConfigMap or Secret as the server stores them.
func configData(o *object) map[string]any {
	data := map[string]any{}
	maps.Copy(data, mapField(o, "data"))
	maps.Copy(data, mapField(o, "binaryData"))
	for key, value := range mapField(o, "stringData") {
		text, _ := value.(string)
		data[key] = base64.StdEncoding.EncodeToString([]byte(text))
	}
	return data
}

// usesConfig reports whether a workload's pods read one of the named ConfigMaps or
// Secrets.
func usesConfig(o *object, names []string) (uses bool) {
	walkFields(podTemplate(o), func(field string, value any) {
		if ref, ok := value.(map[string]any); ok && (strings.HasPrefix(field, "configMap") || strings.HasPrefix(field, "secret")) {
			secretName, _ := ref["secretName"].(string)
			uses = uses || slices.Contains(names, nameOf(ref)) || slices.Contains(names, secretName)
		}
	})
	return uses
}
