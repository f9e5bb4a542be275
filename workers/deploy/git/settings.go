package git

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/mail"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// config is the "git" part of an environment's target.
type config struct {
	Repository string            `json:"repository,omitempty"`
	Branch     string            `json:"branch,omitempty"` // the default branch if empty
	File       string            `json:"file,omitempty"`
	At         string            `json:"at,omitempty"`     // the YAML path of the value in File; see place
	Value      string            `json:"value,omitempty"`  // the value to set, with variables; defaults to the digest or the image
	Create     bool              `json:"create,omitempty"` // add the last key of At if it is missing
	Also       []extraValue      `json:"also,omitempty"`   // further values that change with the artifact
	Author     string            `json:"author,omitempty"` // the commit author, as "Name <address>"
	URL        string            `json:"url,omitempty"`    // the application's URL
	Live       *live             `json:"live,omitempty"`
	Env        map[string]string `json:"env,omitempty"` // variables for Value and Live
	// Artifacts holds the location of each named artifact.
	Artifacts map[string]place `json:"artifacts,omitempty"`
	// Render replaces all of File with the output of a command.
	Render *render `json:"render,omitempty"`
	// MergeRequest makes commits go through merge requests instead of direct pushes.
	MergeRequest *mergeRequest `json:"mergeRequest,omitempty"`

	author *mail.Address
}

// mergeRequest configures how merge requests are opened.
type mergeRequest struct {
	Token     string `json:"token,omitempty"`     // a secret reference to the API token
	Forge     string `json:"forge,omitempty"`     // the Git provider; inferred from Repository's host if empty
	URL       string `json:"url,omitempty"`       // the provider's URL; defaults to Repository's host
	AutoMerge bool   `json:"autoMerge,omitempty"` // the Git provider merges a request once its required checks pass
	Undo      string `json:"undo,omitempty"`      // if "push", rollbacks are pushed directly, without a merge request
}

// live configures how to check that the environment runs what is on the branch.
type live struct {
	URL      string   `json:"url,omitempty"`      // the URL to poll, which must respond with 2xx
	Contains string   `json:"contains,omitempty"` // text that must appear in the response; may use variables
	Command  []string `json:"command,omitempty"`  // a command to run instead of polling URL; must exit with 0
}

const undoPush = "push"

const defaultAuthor = "Penstock <penstock@localhost>"

// parseConfig parses the target of r and returns all validation errors.
func parseConfig(r deploy.Request, commands bool) (config, error) {
	var c config
	err := deploy.Decode(r.Target, &c)
	if err == nil {
		err = errors.Join(c.validate(r, commands)...)
	}
	if err != nil {
		return c, driver.Invalid(r, "git", err)
	}
	c.author, err = mail.ParseAddress(cmp.Or(c.Author, defaultAuthor))
	if err != nil {
		return c, driver.Invalid(r, "git", fmt.Errorf("author: %q must have the form %q", c.Author, defaultAuthor))
	}
	env := maps.Clone(c.Env)
	if env == nil {
		env = map[string]string{}
	}
	maps.Copy(env, r.With.Env)
	c.Env = env
	return c, nil
}

func (c config) validate(r deploy.Request, commands bool) (errs []error) {
	if c.Repository == "" || slices.ContainsFunc(c.locationsOf(r), func(p place) bool { return p.File == "" }) {
		errs = append(errs, errors.New("repository and file are required; they locate the YAML file that the environment syncs from"))
	}
	if why, hint := targets.Strategy("git", r.Target, r.Strategy); r.Undo == "" && why != "" {
		errs = append(errs, errors.New(why+"; "+hint))
	}
	if r.Action != "" {
		errs = append(errs, errors.New("cannot stop or remove the application with this target; do it in the repository that the environment syncs from"))
	}
	others := r.With
	others.Env = nil
	if !reflect.DeepEqual(others, deploy.Settings{}) {
		errs = append(errs, errors.New("env is the only supported deployment setting; configure the rest in the repository's files"))
	}
	if m := c.MergeRequest; m != nil {
		if !secret.IsReference(m.Token) {
			errs = append(errs, errors.New("mergeRequest.token: set it to a reference to the Git provider's token, such as env:NAME or file:PATH"))
		}
		if m.Undo != "" && m.Undo != undoPush {
			errs = append(errs, fmt.Errorf("mergeRequest.undo: invalid value %q; use %q, or omit it to open a merge request for rollbacks too", m.Undo, undoPush))
		}
	}
	errs = append(errs, c.Live.validate("", commands), c.locationFor("", "", "").validate(""), c.validateRender(commands))
	if len(c.Artifacts) > 0 && len(c.Also) > 0 {
		errs = append(errs, errors.New("also: with artifacts, list further values under the artifact that they belong to"))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Artifacts)) {
		errs = append(errs, c.Artifacts[name].Live.validate("artifacts."+name+".", commands), c.Artifacts[name].validate("artifacts."+name+"."))
	}
	return errs
}

// validate checks the settings of a live check. prefix is its path in the target.
func (l *live) validate(prefix string, commands bool) error {
	if l == nil {
		return nil
	}
	u, err := url.Parse(l.URL)
	switch {
	case (l.URL == "") == (len(l.Command) == 0):
		return errors.New(prefix + "live: set either url or command")
	case l.URL != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https"):
		return errors.New(prefix + "live.url: must be a URL like https://shop.acme.example/version")
	case l.URL == "" && !commands:
		return errors.New(prefix + "live.command: this worker does not run commands from definitions; set url instead, or start the worker with the command task kind")
	case l.URL == "" && l.Contains != "":
		return errors.New(prefix + "live.contains requires url; a command reports that the artifact is live by exiting with 0")
	}
	return nil
}

// variables returns the variables available to Value and Live, for a location and its
// value in the file.
func (x *change) variables(p place, value string) map[string]string {
	r := x.request
	r.Artifact = p.artifact
	all := maps.Clone(x.Env)
	maps.Copy(all, r.Environ())
	_, all["PENSTOCK_DIGEST"] = cutImage(p.artifact)
	all["PENSTOCK_VALUE"], all["PENSTOCK_NAME"] = value, p.name
	return all
}

// cutImage splits an artifact into its image name and digest.
func cutImage(artifact string) (name, digest string) {
	digest = events.ArtifactDigest(artifact)
	return strings.TrimSuffix(strings.TrimSuffix(artifact, digest), "@"), digest
}
