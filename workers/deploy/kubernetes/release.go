package kubernetes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// release is a version of the application, as a set of objects.
type release struct {
	Artifact string    `json:"artifact,omitempty"` // "" for the objects that existed before the first deployment
	Run      string    `json:"run,omitempty"`
	Before   string    `json:"before,omitempty"` // the name of the release that this one replaced
	Objects  []*object `json:"objects"`
	Ran      bool      `json:"ran,omitempty"` // the release's Jobs have succeeded or were skipped
}

// secretsDir is where secret files are mounted in containers.
const secretsDir = "/run/penstock"

// buildRelease builds the request's release from the manifests.
func (s *manifestSource) buildRelease(ctx context.Context, namespace string) (*release, error) {
	objects, err := s.readObjects(ctx)
	if err != nil {
		return nil, err
	}
	r := &release{Artifact: s.request.Artifact, Run: s.request.Run, Objects: objects}
	env, refs, err := s.containerEnv()
	if err != nil {
		return nil, err
	}
	secretObject := s.buildSecret(namespace)
	var seen []string
	found := false
	for _, o := range objects {
		usesImage := false
		for _, pod := range podSpecs(o) {
			var changed []map[string]any
			for _, c := range podContainers(pod) {
				image, _ := c["image"].(string)
				seen = append(seen, image)
				if !s.isDeployedImage(image) {
					continue
				}
				if isImage(s.request.Artifact) {
					c["image"] = s.request.Artifact
				}
				setEnv(c, env, refs, secretObject)
				changed = append(changed, c)
			}
			if len(changed) > 0 && secretObject != nil {
				mountSecrets(pod, changed, secretObject.GetName())
			}
			usesImage = usesImage || len(changed) > 0
		}
		found = found || usesImage
		if usesImage && o.GetKind() != "Job" && o.GetKind() != "CronJob" {
			s.applySettings(o)
		}
	}
	if !found && (s.Image != "" || isImage(s.request.Artifact)) {
		slices.Sort(seen)
		return nil, manifestErrorf("no container in %s uses image %s (found: %s); set image in the target to the one to deploy", s.displayPath(),
			cmp.Or(s.Image, driver.Untagged(s.request.Artifact)), cmp.Or(strings.Join(slices.Compact(seen), ", "), "none"))
	}
	if secretObject != nil {
		r.Objects = append(r.Objects, secretObject)
	}
	return r, nil
}

// isImage reports whether an artifact is an image rather than the manifests
// themselves.
func isImage(artifact string) bool { return strings.Contains(artifact, "@") }

// isDeployedImage reports whether an image in the manifests is the one being
// deployed. If the manifests are the artifact, every image is, unless the target
// names one.
func (s *manifestSource) isDeployedImage(image string) bool {
	image, artifact := driver.Untagged(image), driver.Untagged(s.request.Artifact)
	switch {
	case s.Image != "":
		return image == driver.Untagged(s.Image)
	case !isImage(s.request.Artifact):
		return true
	}
	return image == artifact || image == artifact[strings.LastIndexByte(artifact, '/')+1:]
}

// applySettings sets a workload's replicas and strategy from the deployment's
// settings.
func (s *manifestSource) applySettings(o *object) {
	if s.Instances > 0 && o.GetKind() != "DaemonSet" {
		setField(o.Object, int64(s.Instances), "spec", "replicas")
	}
	if s.request.Strategy == "canary" && isRollout(o) { // clear the Rollout's own steps, because the workflow defines them
		setField(o.Object, []any{}, "spec", "strategy", "canary", "steps")
	}
	if o.GetKind() != "Deployment" {
		return
	}
	if s.request.Strategy == "recreate" {
		setField(o.Object, map[string]any{"type": strategyRecreate}, "spec", "strategy")
	} else if !hasField(o, "spec", "strategy", "type") { // set the default explicitly, or an earlier deployment's strategy would persist
		setField(o.Object, "RollingUpdate", "spec", "strategy", "type")
	}
}

// strategyRecreate is the Deployment strategy that stops the old pods first.
const strategyRecreate = "Recreate"

// setField sets a nested field, creating intermediate maps as needed.
func setField(m map[string]any, value any, path ...string) {
	_ = unstructured.SetNestedField(m, value, path...) // fails only on a malformed manifest, which the cluster rejects
}

// podSpecs returns the pod specs in an object.
func podSpecs(o *object) []map[string]any {
	for _, path := range [][]string{{"spec", "template", "spec"}, {"spec", "jobTemplate", "spec", "template", "spec"}, {"spec"}} {
		if spec, ok, _ := unstructured.NestedFieldNoCopy(o.Object, path...); ok {
			if spec, ok := spec.(map[string]any); ok && spec["containers"] != nil {
				return []map[string]any{spec}
			}
		}
	}
	return nil
}

func podContainers(pod map[string]any) (all []map[string]any) {
	for _, field := range []string{"initContainers", "containers"} {
		list, _ := pod[field].([]any)
		for _, c := range list {
			if c, ok := c.(map[string]any); ok {
				all = append(all, c)
			}
		}
	}
	return all
}

// isArtifactWorkload reports whether a workload's pods run the release's artifact.
func (r *release) isArtifactWorkload(o *object) bool {
	return slices.ContainsFunc(podSpecs(o), func(pod map[string]any) bool {
		return !isImage(r.Artifact) || slices.ContainsFunc(podContainers(pod), func(c map[string]any) bool { return c["image"] == r.Artifact })
	})
}

// containerEnv returns the application's plain environment variables, and a map from
// the variables that refer to a secret to that secret's name.
func (s *manifestSource) containerEnv() (env, refs map[string]string, err error) {
	const mark = "\x00secret:"
	marks := map[string]string{}
	for name := range s.request.Values {
		marks[name] = mark + name
	}
	env = s.request.Environ()
	delete(env, "PENSTOCK_RUN") // a new run ID would restart the pods on every run
	maps.Copy(env, s.Env)
	if env, err = secret.Environ(env, marks); err != nil {
		return nil, nil, err
	}
	refs = map[string]string{}
	for name, value := range env {
		if of, ok := strings.CutPrefix(value, mark); ok {
			refs[name] = of
			delete(env, name)
		}
	}
	return env, refs, nil
}

// buildSecret returns the Secret with the environment's secrets, or nil if there are
// none. Its name depends on its content, so a change restarts the pods and a
// rollback restores the old values.
func (s *manifestSource) buildSecret(namespace string) *object {
	if len(s.request.Values) == 0 {
		return nil
	}
	data := map[string]any{}
	for name, value := range s.request.Values {
		data[name] = base64.StdEncoding.EncodeToString([]byte(value))
	}
	text, _ := json.Marshal(data) // marshaling strings cannot fail
	sum := sha256.Sum256(text)
	o := objectKey{"v1", "Secret", namespace, objectNamePrefix(s.request.Environment) + "-secrets-" + hex.EncodeToString(sum[:5])}.newObject()
	o.Object["data"], o.Object["immutable"] = data, true
	return o
}

// setEnv adds environment variables to a container, replacing any with the same
// name.
func setEnv(c map[string]any, env, refs map[string]string, secretObject *object) {
	list, _ := c["env"].([]any)
	list = slices.DeleteFunc(slices.Clone(list), func(v any) bool {
		old, _ := v.(map[string]any)
		name, _ := old["name"].(string)
		return env[name] != "" || refs[name] != ""
	})
	for _, name := range slices.Sorted(maps.Keys(env)) {
		list = append(list, map[string]any{"name": name, "value": env[name]})
	}
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		list = append(list, map[string]any{"name": name, "valueFrom": map[string]any{"secretKeyRef": map[string]any{"name": secretObject.GetName(), "key": refs[name]}}})
	}
	c["env"] = list
}

// mountSecrets mounts the named Secret in the given containers of a pod.
func mountSecrets(pod map[string]any, to []map[string]any, name string) {
	volumes, _ := pod["volumes"].([]any)
	pod["volumes"] = append(slices.Clip(volumes), map[string]any{"name": "penstock-secrets", "secret": map[string]any{"secretName": name}})
	for _, c := range to {
		mounts, _ := c["volumeMounts"].([]any)
		c["volumeMounts"] = append(slices.Clip(mounts), map[string]any{"name": "penstock-secrets", "mountPath": secretsDir, "readOnly": true})
		env, _ := c["env"].([]any)
		c["env"] = append(slices.Clip(env), map[string]any{"name": "PENSTOCK_SECRETS", "value": secretsDir})
	}
}

// hasArtifact reports whether a release deploys an artifact. Images are compared by
// digest, ignoring the registry. A nil release matches only "".
func (r *release) hasArtifact(artifact string) bool {
	if r == nil {
		return artifact == ""
	}
	return driver.Same(r.Artifact, artifact)
}

// hasWorkloads reports whether a release has pods other than those of Jobs.
func (r *release) hasWorkloads() bool {
	return r != nil && slices.ContainsFunc(r.Objects, func(o *object) bool { return o.GetKind() != "Job" && podSpecs(o) != nil })
}
