package kubernetes

import (
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// config is the "kubernetes" part of an environment's target.
type config struct {
	Context         string            `json:"context,omitempty"`    // a kubeconfig context
	Contexts        []string          `json:"contexts,omitempty"`   // several clusters, deployed in order
	Namespace       string            `json:"namespace,omitempty"`  // defaults to the context's namespace
	Repository      string            `json:"repository,omitempty"` // holds the manifests; if empty, they are on the worker's host or in the artifact
	Commit          string            `json:"commit,omitempty"`     // the commit of Repository to read; may contain variables
	Path            string            `json:"path,omitempty"`       // a manifest file or directory
	Values          []string          `json:"values,omitempty"`     // values files for a Helm chart
	Release         string            `json:"release,omitempty"`    // the name of a Helm release
	Image           string            `json:"image,omitempty"`      // the image in the manifests to replace with the artifact
	Images          map[string]string `json:"images,omitempty"`     // like Image, by artifact name
	Chart           string            `json:"chart,omitempty"`      // the name of a chart in ChartRepository, or an oci:// reference
	ChartRepository string            `json:"chartRepository,omitempty"`
	ChartVersion    string            `json:"chartVersion,omitempty"` // may contain variables
	PostHooks       string            `json:"postHooks,omitempty"`    // when Helm runs post-install and post-upgrade hooks
	OnRemove        []string          `json:"onRemove,omitempty"`     // what a removal does in addition
	URL             string            `json:"url,omitempty"`          // the application's URL
	deploy.Settings
}

// Values of config.PostHooks and config.OnRemove.
const (
	postHooksAfterReady = "afterReady"
	postHooksAfterApply = "afterApply"
	onRemoveRunHooks    = "runHooks"
	onRemoveDeleteData  = "deleteData"
)

// defaultHealthTimeout is how long a rollout may make no progress.
const defaultHealthTimeout = deploy.Span(5 * time.Minute)

// parseConfig decodes and validates the target of r, and reports all errors. The
// returned settings include the task's overrides.
func parseConfig(r deploy.Request) (config, error) {
	var c config
	err := deploy.Decode(r.Target, &c)
	if err == nil {
		c.Settings = deploy.Settings{HealthTimeout: defaultHealthTimeout, Bake: deploy.DefaultBake, Drain: deploy.DefaultDrain}.Over(c.Settings).Over(r.With)
		err = errors.Join(c.validate()...)
	}
	if err != nil {
		return c, driver.Invalid(r, "kubernetes", err)
	}
	return c, nil
}

func (c config) validate() (errs []error) {
	if c.Context != "" && c.Contexts != nil {
		errs = append(errs, errors.New("set either context or contexts, not both"))
	}
	if c.Repository != "" && (c.Commit == "" || !filepath.IsLocal(filepath.Join(".", c.Path))) {
		errs = append(errs, errors.New("repository: also set commit to a commit, tag or branch, and path to a directory or file inside the repository"))
	}
	if c.Image != "" && len(c.Images) > 0 {
		errs = append(errs, errors.New("set either image or images, not both"))
	}
	switch oci := strings.HasPrefix(c.Chart, "oci://"); {
	case c.Chart == "" && (c.ChartRepository != "" || c.ChartVersion != ""):
		errs = append(errs, errors.New("chartRepository and chartVersion require chart"))
	case c.Chart != "" && (oci == (c.ChartRepository != "") || strings.HasPrefix(c.Chart, "-") || strings.HasPrefix(c.ChartRepository, "oci://")):
		errs = append(errs, errors.New("chart: use a chart's name with the URL in chartRepository, or an oci:// reference without it; for a chart in a directory, use path"))
	case c.Chart != "" && c.ChartVersion == "" && !strings.Contains(c.Chart, "@"):
		errs = append(errs, errors.New("chart: also set chartVersion, so that every deployment installs the same chart"))
	}
	if !slices.Contains([]string{"", postHooksAfterReady, postHooksAfterApply}, c.PostHooks) {
		errs = append(errs, fmt.Errorf("postHooks: %q is neither %s nor %s", c.PostHooks, postHooksAfterReady, postHooksAfterApply))
	}
	for _, action := range c.OnRemove {
		if action != onRemoveRunHooks && action != onRemoveDeleteData {
			errs = append(errs, fmt.Errorf("onRemove: %q is neither %s nor %s", action, onRemoveRunHooks, onRemoveDeleteData))
		}
	}
	if c.Instances < 0 || c.HealthTimeout < 0 || c.Bake < 0 || c.Drain < 0 {
		errs = append(errs, errors.New("instances, healthTimeout, bake and drain must not be negative"))
	}
	others := c.Settings
	others.Instances, others.Env, others.HealthTimeout, others.Bake, others.Drain, others.Preview = 0, nil, 0, 0, 0, ""
	if !reflect.DeepEqual(others, deploy.Settings{}) {
		errs = append(errs, errors.New("args, health, healthCommand and sticky are not supported; configure pods and their probes in the manifests"))
	}
	return errs
}

// contextNames returns the kubeconfig contexts as written in the target.
func (c config) contextNames() []string {
	if len(c.Contexts) > 0 {
		return c.Contexts
	}
	return []string{c.Context}
}
