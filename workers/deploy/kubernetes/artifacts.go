package kubernetes

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/registry"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// deployedArtifact is one artifact of a release, with the settings of the deployment
// that set it. They stay with it when other artifacts are deployed.
type deployedArtifact struct {
	Name       string            `json:"name,omitempty"`
	Ref        string            `json:"ref"`
	Image      string            `json:"image,omitempty"`      // the image in the manifests that it replaces, if the target names one
	Env        map[string]string `json:"env,omitempty"`        // nil if an earlier Penstock deployed it
	SecretRefs map[string]string `json:"secretRefs,omitempty"` // keys of Secret, by variable
	Secret     string            `json:"secret,omitempty"`     // the name of the Secret with the environment's secrets
	Instances  int               `json:"instances,omitempty"`
	Strategy   string            `json:"strategy,omitempty"`
}

// Variables that Penstock sets in containers.
const (
	variableArtifact     = "PENSTOCK_ARTIFACT"
	variableEnvironment  = "PENSTOCK_ENVIRONMENT"
	variableConfigPrefix = "PENSTOCK_CONFIG_"
)

// secretsDir is where secret files are mounted in containers.
const secretsDir = "/run/penstock"

// isImage reports whether an artifact is an image rather than the manifests
// themselves.
func isImage(artifact string) bool { return strings.Contains(artifact, "@") }

// repositoryOf returns an image's repository, without the prefixes that are optional
// for Docker Hub.
func repositoryOf(image string) string {
	return registry.ShortName(driver.Untagged(image))
}

// matchScore rates how specifically the artifact refers to an image in the manifests.
// It is 0 for no match.
func (a deployedArtifact) matchScore(image string) int {
	image, own := repositoryOf(image), repositoryOf(a.Ref)
	switch {
	case a.Image != "" && image == repositoryOf(a.Image):
		return 3
	case a.Image != "":
		return 0
	case isImage(a.Ref) && image == own:
		return 2
	case !isImage(a.Ref) || image == own[strings.LastIndexByte(own, '/')+1:]:
		return 1
	}
	return 0
}

// reportedName returns the name by which the engine knows the artifact, or "" for a
// file without one.
func (a deployedArtifact) reportedName() string {
	if a.Name == "" && isImage(a.Ref) {
		return targets.ImageRepository(a.Ref)
	}
	return a.Name
}

// replaces reports whether deploying a replaces b.
func (a deployedArtifact) replaces(b deployedArtifact) bool {
	if a.Name != "" && b.Name != "" {
		return a.Name == b.Name
	}
	return repositoryOf(a.Ref) == repositoryOf(b.Ref)
}

// deployedRef returns the artifact that the request is about, which for a removal is
// the one that it removes.
func (s *manifestSource) deployedRef() string { return cmp.Or(s.request.Artifact, s.request.Undo) }

// allowsSeveralImages reports whether a deployment leaves other images in place.
func (s *manifestSource) allowsSeveralImages() bool { return s.Image == "" && isImage(s.deployedRef()) }

// removesImage reports whether the request is the undo of an image's first deployment.
// Its Artifact is then empty, or another image that is not to change.
func (s *manifestSource) removesImage() bool {
	r := s.request
	return r.Undo != "" && len(r.Artifacts) == 0 && s.allowsSeveralImages() && path.Base(repositoryOf(r.Artifact)) != path.Base(repositoryOf(r.Undo))
}

// selectArtifacts returns the artifacts that the request sets, and those of the live
// release that stay. secretName is "" if the request has no secrets.
func (s *manifestSource) selectArtifacts(live *release, secretName string) (listed, kept []deployedArtifact, err error) {
	requested := driver.Requested(s.request)
	for _, name := range requested.Names() {
		a := deployedArtifact{Name: name, Ref: requested[name]}
		a.Image = cmp.Or(s.Images[a.reportedName()], s.Image)
		if len(requested) > 1 && !isImage(a.Ref) {
			return nil, nil, driver.Invalid(s.request, "kubernetes", fmt.Errorf("artifact %s is a file, but only images can be deployed together", name))
		}
		if (slices.Contains(s.request.Keep, name) || s.removesImage()) && slices.ContainsFunc(live.allArtifacts(), a.replaces) {
			continue
		}
		if err := s.applyRequestSettings(&a, secretName); err != nil {
			return nil, nil, err
		}
		listed = append(listed, a)
	}
	if !s.allowsSeveralImages() {
		return listed, nil, nil
	}
	for _, a := range live.allArtifacts() {
		undone := s.request.Undo != "" && driver.Same(a.Ref, s.request.Undo) && !slices.Contains(s.request.Keep, a.Name)
		if undone || !isImage(a.Ref) || slices.ContainsFunc(listed, a.replaces) {
			continue
		}
		if a.Env == nil {
			if err := s.applyRequestSettings(&a, secretName); err != nil {
				return nil, nil, err
			}
			a.Instances = 0
		}
		kept = append(kept, a)
	}
	return listed, kept, nil
}

// applyRequestSettings copies the request's variables and settings to a.
func (s *manifestSource) applyRequestSettings(a *deployedArtifact, secretName string) error {
	const mark = "\x00secret:"
	marks := map[string]string{}
	for name := range s.request.Values {
		marks[name] = mark + name
	}
	own := s.request
	own.Artifact, own.Artifacts = a.Ref, driver.Version{a.Name: a.Ref}.Named() // other artifacts would restart these pods when they change
	env := own.Environ()
	delete(env, "PENSTOCK_RUN") // a new run ID would restart the pods on every run
	maps.Copy(env, s.Env)
	env, err := secret.Environ(env, marks)
	if err != nil {
		return err
	}
	a.Env, a.SecretRefs, a.Secret, a.Instances, a.Strategy = env, map[string]string{}, secretName, s.Instances, s.request.Strategy
	for name, value := range env {
		if key, ok := strings.CutPrefix(value, mark); ok {
			a.SecretRefs[name] = key
			delete(env, name)
		}
	}
	return nil
}

// injectArtifacts puts the artifacts and their settings into the objects. It returns
// the artifacts that are in use.
func (s *manifestSource) injectArtifacts(objects []*object, listed, kept []deployedArtifact) ([]deployedArtifact, error) {
	all := slices.Concat(listed, kept)
	used := make([]bool, len(all))
	var seen []string
	for _, o := range objects {
		owner := -1 // the artifact whose settings apply to the workload
		for _, pod := range podSpecs(o) {
			for _, c := range podContainers(pod) {
				image, _ := c["image"].(string)
				seen = append(seen, image)
				i, err := pickArtifact(all, len(listed), image)
				if err != nil {
					return nil, err
				}
				if i < 0 {
					continue
				}
				for j, a := range all { // several names may share one image
					used[j] = used[j] || a.Ref == all[i].Ref && a.matchScore(image) > 0
				}
				all[i].injectContainer(pod, c)
				if owner < 0 || i < owner {
					owner = i
				}
			}
		}
		if owner >= 0 && o.GetKind() != "Job" && o.GetKind() != "CronJob" {
			all[owner].applySettings(o)
		}
	}
	var inUse []deployedArtifact
	for i, a := range all {
		if used[i] || a.Image == "" && !isImage(a.Ref) {
			inUse = append(inUse, a)
		} else if i < len(listed) && !slices.Contains(s.request.Keep, a.Name) {
			slices.Sort(seen)
			setting := "image"
			if len(s.request.Artifacts) > 1 || len(s.Images) > 0 {
				setting = "images." + cmp.Or(a.Name, "NAME")
			}
			return nil, manifestErrorf("no container in %s uses image %s (found: %s); set %s in the target to the one to deploy", s.displayPath(),
				cmp.Or(a.Image, driver.Untagged(a.Ref)), cmp.Or(strings.Join(slices.Compact(seen), ", "), "none"), setting)
		}
	}
	return inUse, nil
}

// pickArtifact returns the index of the artifact that replaces an image, or -1. The
// first numListed artifacts take precedence over unnamed ones that are kept.
func pickArtifact(all []deployedArtifact, numListed int, image string) (int, error) {
	best, bestScore := -1, 0
	for i, a := range all {
		score := a.matchScore(image)
		switch {
		case score == 0, best >= 0 && best < numListed && i >= numListed && a.Name == "":
		case score > bestScore:
			best, bestScore = i, score
		case score == bestScore && a.Ref != all[best].Ref && a.Name != "" && all[best].Name != "":
			return 0, manifestErrorf("the artifacts %s and %s both match image %s; give each its own image in the manifests, and map them with images in the target", all[best].Name, a.Name, image)
		}
	}
	return best, nil
}

// injectContainer sets a container's image, variables and secrets.
func (a deployedArtifact) injectContainer(pod, c map[string]any) {
	if isImage(a.Ref) {
		c["image"] = a.Ref
	}
	env, _ := c["env"].([]any)
	env = slices.DeleteFunc(slices.Clone(env), func(v any) bool { return a.Env[nameOf(v)] != "" || a.SecretRefs[nameOf(v)] != "" })
	for _, name := range slices.Sorted(maps.Keys(a.Env)) {
		env = append(env, map[string]any{"name": name, "value": a.Env[name]})
	}
	for _, name := range slices.Sorted(maps.Keys(a.SecretRefs)) {
		env = append(env, map[string]any{"name": name, "valueFrom": map[string]any{"secretKeyRef": map[string]any{"name": a.Secret, "key": a.SecretRefs[name]}}})
	}
	if a.Secret != "" {
		mounts, _ := c["volumeMounts"].([]any)
		c["volumeMounts"] = append(slices.Clip(mounts), map[string]any{"name": addSecretVolume(pod, a.Secret), "mountPath": secretsDir, "readOnly": true})
		env = append(env, map[string]any{"name": "PENSTOCK_SECRETS", "value": secretsDir})
	}
	c["env"] = env
}

// addSecretVolume adds a volume for a Secret to a pod, and returns the volume's name.
func addSecretVolume(pod map[string]any, secretName string) string {
	name := "penstock-secrets"
	volumes, _ := pod["volumes"].([]any)
	for _, v := range volumes {
		volume, _ := v.(map[string]any)
		if source, _ := volume["secret"].(map[string]any); source["secretName"] == secretName {
			return nameOf(v)
		}
		if nameOf(v) == name { // another artifact in the pod has other secrets
			name += "-" + secretName[len(secretName)-4:]
		}
	}
	pod["volumes"] = append(slices.Clip(volumes), map[string]any{"name": name, "secret": map[string]any{"secretName": secretName}})
	return name
}

// nameOf returns the name of a list entry, such as a variable or a volume.
func nameOf(entry any) string {
	fields, _ := entry.(map[string]any)
	name, _ := fields["name"].(string)
	return name
}

// strategyRecreate is the Deployment strategy that stops the old pods first.
const strategyRecreate = "Recreate"

// applySettings sets a workload's replicas and strategy.
func (a deployedArtifact) applySettings(o *object) {
	if a.Instances > 0 && o.GetKind() != "DaemonSet" && o.GetKind() != "Pod" {
		setField(o.Object, int64(a.Instances), "spec", "replicas")
	}
	if a.Strategy == "canary" && isRollout(o) { // clear the Rollout's own steps, because the workflow defines them
		setField(o.Object, []any{}, "spec", "strategy", "canary", "steps")
	}
	if o.GetKind() != "Deployment" {
		return
	}
	setTrack(o, trackLive)
	if a.Strategy == "recreate" {
		setField(o.Object, map[string]any{"type": strategyRecreate}, "spec", "strategy")
	} else if !hasField(o, "spec", "strategy", "type") { // set the default explicitly, or an earlier deployment's strategy would persist
		setField(o.Object, "RollingUpdate", "spec", "strategy", "type")
	}
}

// secretNamePrefix returns the prefix of the Secrets that hold an environment's
// secrets.
func secretNamePrefix(environment string) string { return objectNamePrefix(environment) + "-secrets-" }

// isEnvironmentSecret reports whether Penstock created o for the environment's secrets.
func (s envScope) isEnvironmentSecret(o *object) bool {
	return o.GetKind() == "Secret" && strings.HasPrefix(o.GetName(), secretNamePrefix(s.environment))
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
	o := objectKey{"v1", "Secret", namespace, secretNamePrefix(s.request.Environment) + hex.EncodeToString(sum[:5])}.newObject()
	o.Object["data"], o.Object["immutable"] = data, true
	return o
}
