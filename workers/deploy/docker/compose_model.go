package docker

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// composeModel is the output of docker compose config: a stack's files, merged and
// interpolated.
type composeModel struct {
	Name     string // the project name that Compose would choose
	Services map[string]serviceModel
	Volumes  map[string]volumeModel
	Networks map[string]any
	Configs  map[string]struct{ File string }
	Secrets  map[string]struct{ File string }
}

type serviceModel struct {
	Image     string
	Build     any
	Profiles  []string
	Volumes   []any
	Configs   []any
	Secrets   []any
	DependsOn map[string]struct{ Condition string } `yaml:"depends_on"`
	Scale     *int
	Deploy    struct{ Replicas *int }
}

type volumeModel struct {
	Name     string
	External any
	Driver   string
	Options  map[string]any `yaml:"driver_opts"`
}

// invalidProjectChars matches what Compose removes from a project name.
var invalidProjectChars = regexp.MustCompile(`[^-_a-z0-9]`)

// loadModel finds and validates the stack's Compose files. It changes nothing.
func (c *stackDeployment) loadModel(ctx context.Context) error {
	for name := range c.request.Secrets {
		if _, ok := c.request.Values[name]; !ok {
			return &deploy.Failure{Code: "secret_unavailable", Message: fmt.Sprintf("cannot read secret %s, which the stack may need", name), Retryable: true}
		}
	}
	if err := c.findComposeCommand(ctx); err != nil {
		return err
	}
	variables, err := c.readComposeVariables(ctx)
	if err != nil {
		return err
	}
	if c.files, err = c.config.Compose.resolveFiles(variables); err != nil {
		return err
	}
	if c.model, err = c.readModel(ctx, c.files); err != nil {
		return err
	}
	if c.model.Name == "" { // docker-compose 1 prints no name, and also prints inactive services
		name := cmp.Or(variables.project, filepath.Base(filepath.Dir(c.files[0])))
		c.model.Name = cmp.Or(invalidProjectChars.ReplaceAllString(strings.ToLower(name), ""), "default")
		c.model.removeInactiveServices(strings.Split(variables.profiles, ","), c.config)
	}
	c.leaders, err = c.model.findLeaders(c.config)
	return err
}

// readModel reads Compose files. The PENSTOCK_ARTIFACT variables are set to
// placeholders, so that the result shows which service's artifact an image refers to.
func (c *stackDeployment) readModel(ctx context.Context, files []string) (model composeModel, err error) {
	r := c.request
	r.Artifact, r.Artifacts = artifactPlaceholder(c.config.Service), map[string]string{}
	for name := range c.request.Artifacts {
		r.Artifacts[name] = r.Artifact
	}
	for name, service := range c.config.Services {
		r.Artifacts[name] = artifactPlaceholder(service)
	}
	if len(c.config.Services) > 0 && (len(c.request.Artifacts) > 0 || c.config.Service == "") {
		r.Artifact = anyArtifact
	}
	args := c.fileArgs(files)
	if c.config.Project != "" {
		args = append(args, "-p", c.config.Project)
	}
	err = c.readConfig(ctx, r, &model, args...)
	return model, err
}

// anyArtifact is the placeholder for PENSTOCK_ARTIFACT if it can be any of several
// named artifacts.
const anyArtifact = "penstock-artifact:any"

func artifactPlaceholder(service string) string { return fmt.Sprintf("penstock-artifact:x%x", service) }

// readConfig decodes the output of docker compose config into dst.
func (c *stackDeployment) readConfig(ctx context.Context, r deploy.Request, dst any, args ...string) error {
	var out bytes.Buffer
	if err := c.runComposeCommand(ctx, r, &out, append(args, "config")); err != nil {
		return err
	}
	if yaml.Unmarshal(out.Bytes(), dst) != nil { // the error could quote a secret
		return &deploy.Failure{Code: "compose_failed", Message: fmt.Sprintf("cannot parse the output of %s config for %s; use Docker Compose 1.29 or later", strings.Join(c.composeCommand, " "), c.config.Compose.mainFile())}
	}
	return nil
}

// removeInactiveServices removes the services that have profiles but no active one,
// unless the target names them.
func (m composeModel) removeInactiveServices(active []string, target config) {
	maps.DeleteFunc(m.Services, func(name string, s serviceModel) bool {
		return len(s.Profiles) > 0 && !target.deploysService(name) &&
			!slices.ContainsFunc(active, func(p string) bool { return p == "*" || slices.Contains(s.Profiles, strings.TrimSpace(p)) })
	})
}

// findLeaders maps each service that gets a release to its leader, the service that
// the target names. A leader maps to itself. The others are its followers, which have
// the same image in the Compose file.
func (m composeModel) findLeaders(target config) (map[string]string, error) {
	names, leaders := slices.Sorted(maps.Keys(m.Services)), map[string]string{}
	for _, name := range names {
		if target.deploysService(name) {
			leaders[name] = name
			continue
		}
		s := m.Services[name]
		matches := slices.DeleteFunc(slices.Clone(names), func(leader string) bool {
			return !target.deploysService(leader) || s.Image != artifactPlaceholder(leader) && !s.hasSameImage(m.Services[leader])
		})
		if len(matches) > 1 {
			return nil, invalidTargetf("service %s has the same image as %s, which get different artifacts; give each artifact its own image name in the Compose file", name, render.And(matches))
		}
		if len(matches) == 1 {
			leaders[name] = matches[0]
		}
	}
	return leaders, nil
}

func (s serviceModel) hasSameImage(other serviceModel) bool {
	if s.Image == "" {
		return s.Build != nil && reflect.DeepEqual(s.Build, other.Build)
	}
	return s.Image != anyArtifact && withDefaultTag(s.Image) == withDefaultTag(other.Image)
}

func withDefaultTag(image string) string {
	if strings.Contains(path.Base(image), ":") {
		return image
	}
	return image + ":latest"
}

// isScaledToZero reports whether Compose creates no container for the service.
func (s serviceModel) isScaledToZero() bool {
	n := cmp.Or(s.Deploy.Replicas, s.Scale)
	return n != nil && *n == 0
}

// isJob reports whether another service waits for a service to run to completion.
func (m composeModel) isJob(service string) bool {
	for _, s := range m.Services {
		if s.DependsOn[service].Condition == "service_completed_successfully" {
			return true
		}
	}
	return false
}

// projectVolumes returns the sorted keys of the volumes that are named after the
// project.
func (m composeModel) projectVolumes(project string) (keys []string) {
	for key, v := range m.Volumes {
		if (v.External == nil || v.External == false) && (v.Name == "" || v.Name == project+"_"+key) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// keepsMountsOf reports whether m has all volumes and mounts of base, unchanged.
func (m composeModel) keepsMountsOf(base composeModel) bool {
	for key, was := range base.Volumes {
		now := m.Volumes[key]
		if was.Name == base.Name+"_"+key && now.Name == m.Name+"_"+key { // only the project name differs
			now.Name = was.Name
		}
		if !reflect.DeepEqual(was, now) {
			return false
		}
	}
	for name, was := range base.Services {
		now, active := m.Services[name]
		for _, mount := range was.Volumes {
			if active && !slices.ContainsFunc(now.Volumes, func(other any) bool { return reflect.DeepEqual(mount, other) }) {
				return false
			}
		}
	}
	return true
}
