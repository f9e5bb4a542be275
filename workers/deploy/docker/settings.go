package docker

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// config is the "docker" part of an environment's target.
type config struct {
	Host       string            `json:"host,omitempty"`       // address of the engine, or the name of a docker context
	Hosts      []string          `json:"hosts,omitempty"`      // several of them
	Port       int               `json:"port,omitempty"`       // of the host, on which the environment answers; 0 takes a free one and keeps it
	Bind       string            `json:"bind,omitempty"`       // address of the host for port; "" for all
	Socket     string            `json:"socket,omitempty"`     // path of the engine's socket on its host
	Supervisor string            `json:"supervisor,omitempty"` // image of Penstock for an engine of another platform
	Compose    string            `json:"compose,omitempty"`    // file of docker compose, on the worker's host, of which Service is deployed
	Service    string            `json:"service,omitempty"`
	Services   map[string]string `json:"services,omitempty"` // the service of each named artifact
	options
	deploy.Settings
}

// options say how the containers of a release are made.
type options struct {
	ContainerPort int               `json:"containerPort,omitempty"` // on which the application listens
	Command       []string          `json:"command,omitempty"`       // instead of the image's entrypoint
	Networks      []string          `json:"networks,omitempty"`      // that the containers join, beside the environment's own
	Volumes       []string          `json:"volumes,omitempty"`       // as docker run --volume has them
	Labels        map[string]string `json:"labels,omitempty"`
	User          string            `json:"user,omitempty"`
	ReadOnly      bool              `json:"readOnly,omitempty"` // its files cannot be changed, but /tmp
	Memory        string            `json:"memory,omitempty"`   // like 512m
	CPUs          float64           `json:"cpus,omitempty"`
	StopTimeout   deploy.Span       `json:"stopTimeout,omitzero"` // between SIGTERM and SIGKILL
}

// read reads what r says of its target, and reports everything that is wrong.
func read(r deploy.Request) (config, error) {
	var c config
	if err := deploy.Decode(r.Target, &c); err != nil {
		return c, driver.Invalid(r, "docker", err)
	}
	var errs []error
	if c.Port < 0 || c.Port > 65535 || c.ContainerPort < 0 || c.ContainerPort > 65535 {
		errs = append(errs, errors.New("port and containerPort are between 0 and 65535"))
	}
	if c.Host != "" && c.Hosts != nil {
		errs = append(errs, errors.New("host and hosts: give one of them"))
	}
	if c.CPUs < 0 || c.StopTimeout < 0 {
		errs = append(errs, errors.New("cpus and stopTimeout must not be negative"))
	}
	if c.Compose != "" || c.Service != "" || len(c.Services) > 0 {
		errs = append(errs, c.stackError(r.With))
	}
	_, _, err := c.container()
	_, bind := bindAddress(c.Bind)
	if err := errors.Join(append(errs, err, bind)...); err != nil {
		return c, driver.Invalid(r, "docker", err)
	}
	return c, nil
}

// stackError says what is wrong with the settings of a stack, whose file has most
// of what others are for.
func (c config) stackError(with deploy.Settings) error {
	if !filepath.IsAbs(c.Compose) || c.Service == "" && len(c.Services) == 0 {
		return errors.New("compose is the absolute path of a file on the worker's host, and service the one in it that is deployed; give both")
	}
	services := slices.Sorted(maps.Values(c.Services))
	if slices.Contains(services, "") || len(slices.Compact(services)) < len(c.Services) {
		return errors.New("services: each artifact needs its own service")
	}
	c.Settings, c.Services = c.Settings.Over(with), nil
	c.Host, c.Compose, c.Service, c.HealthTimeout, c.Bake = "", "", "", 0, 0
	if others := slices.Sorted(maps.Keys(mapping(c))); len(others) > 0 {
		return fmt.Errorf("%s: not possible with compose; the file of the stack says how containers run", strings.Join(others, ", "))
	}
	return nil
}

// hosts are the engines, as the target names them.
func (c config) hosts() []string {
	if len(c.Hosts) > 0 {
		return c.Hosts
	}
	return []string{c.Host}
}

// request is r for the supervisor, whose router has a port of its own.
func (c config) request(r deploy.Request) deploy.Request {
	if c.Compose != "" { // there is none
		return r
	}
	r.Options, r.Target = mapping(c.options), mapping(c.Settings)
	r.Target["port"] = routerPort
	return r
}

func mapping(v any) map[string]any {
	m := map[string]any{}
	text, _ := json.Marshal(v) // texts, numbers and lists of them always encode
	_ = json.Unmarshal(text, &m)
	return m
}
