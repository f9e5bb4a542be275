package docker

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// config is the "docker" part of an environment's target.
type config struct {
	Host       string            `json:"host,omitempty"`       // the engine's address, or the name of a Docker context
	Hosts      []string          `json:"hosts,omitempty"`      // several engines, as an alternative to Host
	Port       int               `json:"port,omitempty"`       // the environment's port on the host; 0 picks a free one and keeps it
	Bind       string            `json:"bind,omitempty"`       // the host address to bind Port to; "" for all
	Socket     string            `json:"socket,omitempty"`     // path of the engine's socket on its host
	Supervisor string            `json:"supervisor,omitempty"` // a Penstock image for an engine on another platform
	Compose    composeSetting    `json:"compose,omitzero"`     // the Compose files on the worker's host that define Service
	Project    string            `json:"project,omitempty"`    // the Compose project name
	Service    string            `json:"service,omitempty"`
	Services   map[string]string `json:"services,omitempty"` // the service of each named artifact
	commitSource
	containerOptions
	deploy.Settings
}

// containerOptions configures the containers of a release.
type containerOptions struct {
	ContainerPort int               `json:"containerPort,omitempty"` // the port that the application listens on
	Command       []string          `json:"command,omitempty"`       // overrides the image's entrypoint
	Networks      []string          `json:"networks,omitempty"`      // joined in addition to the environment's own network
	Volumes       []string          `json:"volumes,omitempty"`       // in the format of docker run --volume
	Labels        map[string]string `json:"labels,omitempty"`
	User          string            `json:"user,omitempty"`
	ReadOnly      bool              `json:"readOnly,omitempty"` // makes the file system read-only, except /tmp
	Memory        string            `json:"memory,omitempty"`   // for example, 512m
	CPUs          float64           `json:"cpus,omitempty"`
	Init          bool              `json:"init,omitempty"`       // runs an init process that forwards signals and reaps zombies
	StopTimeout   deploy.Span       `json:"stopTimeout,omitzero"` // between SIGTERM and SIGKILL
}

// parseConfig decodes and validates the target of r, and reports all errors.
func parseConfig(r deploy.Request) (config, error) {
	var c config
	if err := deploy.Decode(r.Target, &c); err != nil {
		return c, driver.Invalid(r, "docker", err)
	}
	var errs []error
	if c.Port < 0 || c.Port > 65535 || c.ContainerPort < 0 || c.ContainerPort > 65535 {
		errs = append(errs, errors.New("port and containerPort must be between 0 and 65535"))
	}
	if c.Host != "" && c.Hosts != nil {
		errs = append(errs, errors.New("set either host or hosts, not both"))
	}
	if c.CPUs < 0 || c.StopTimeout < 0 {
		errs = append(errs, errors.New("cpus and stopTimeout must not be negative"))
	}
	if c.commitSource != (commitSource{}) {
		if err := c.resolveCommitSource(r.With); err != nil {
			return c, driver.Invalid(r, "docker", err)
		}
	}
	if c.Compose.paths != nil || c.Project != "" || c.Service != "" || len(c.Services) > 0 {
		errs = append(errs, c.validateCompose(r.With))
	}
	_, _, err := c.toDockerConfig()
	_, bind := parseBindAddress(c.Bind)
	if err := errors.Join(append(errs, err, bind)...); err != nil {
		return c, driver.Invalid(r, "docker", err)
	}
	return c, nil
}

var projectNamePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]*$`)

// validateCompose validates the settings of a Compose stack. Most other settings are
// not allowed, because the Compose file covers them.
func (c config) validateCompose(with deploy.Settings) error {
	isRelative := func(path string) bool { return !filepath.IsAbs(path) }
	if len(c.Compose.paths) == 0 || slices.ContainsFunc(c.Compose.paths, isRelative) || c.Service == "" && len(c.Services) == 0 {
		return errors.New("set both compose (the absolute path of a Compose file on the worker's host, or a list of such paths) and service (the service in it to deploy)")
	}
	if c.Project != "" && !projectNamePattern.MatchString(c.Project) {
		return fmt.Errorf("project: %q is not a valid Compose project name; use lowercase letters, digits, dashes and underscores, starting with a letter or digit", c.Project)
	}
	services := slices.Sorted(maps.Values(c.Services))
	if slices.Contains(services, "") || len(slices.Compact(services)) < len(c.Services) {
		return errors.New("services: each artifact needs its own service")
	}
	c.Settings, c.Services = c.Settings.Over(with), nil
	if c.Repository != "" {
		c.commitSource, c.Env = commitSource{}, nil
	}
	c.Host, c.Compose, c.Project, c.Service, c.HealthTimeout, c.Bake = "", composeSetting{}, "", "", 0, 0
	if others := slices.Sorted(maps.Keys(toJSONMap(c))); len(others) > 0 {
		return fmt.Errorf("%s: not supported with compose; configure containers in the Compose file", strings.Join(others, ", "))
	}
	return nil
}

// hostNames returns the engines as written in the target.
func (c config) hostNames() []string {
	if len(c.Hosts) > 0 {
		return c.Hosts
	}
	return []string{c.Host}
}

// supervisorRequest adapts r for the supervisor, whose router listens on a fixed
// port.
func (c config) supervisorRequest(r deploy.Request) deploy.Request {
	if c.Compose.mainFile() != "" { // a stack has no supervisor
		return r
	}
	r.Options, r.Target = toJSONMap(c.containerOptions), toJSONMap(c.Settings)
	r.Target["port"], r.PortOptional = routerPort, c.Port == 0 && c.ContainerPort == 0
	return r
}

func toJSONMap(v any) map[string]any {
	m := map[string]any{}
	text, _ := json.Marshal(v) // strings, numbers and lists of them always encode
	_ = json.Unmarshal(text, &m)
	return m
}
