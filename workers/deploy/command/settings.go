package command

import (
	"errors"

	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// config is the "command" part of an environment's target. Each command is a program
// and its arguments.
type config struct {
	Apply       []string    `json:"apply,omitempty"`      // deploys an artifact
	Shift       []string    `json:"shift,omitempty"`      // sets an artifact's share of the traffic; if set, Apply routes no traffic
	Undo        []string    `json:"undo,omitempty"`       // restores the previous version; Apply is used if unset
	Status      []string    `json:"status,omitempty"`     // reports what is deployed
	Repository  string      `json:"repository,omitempty"` // if set, the commands run in a checkout of this repository
	Commit      string      `json:"commit,omitempty"`
	URL         string      `json:"url,omitempty"`        // the application's URL, unless a command reports one
	StopTimeout deploy.Span `json:"stopTimeout,omitzero"` // how long to wait between SIGTERM and SIGKILL
	deploy.Settings
}

// parseConfig parses the target of r and returns all validation errors.
func parseConfig(r deploy.Request) (config, error) {
	var c config
	err := deploy.Decode(r.Target, &c)
	if err == nil {
		err = errors.Join(c.validate(r)...)
	}
	if err != nil {
		return c, driver.Invalid(r, "command", err)
	}
	c.Settings = c.Settings.Over(r.With)
	c.Instances = max(c.Instances, 1)
	return c, nil
}

func (c config) validate(r deploy.Request) (errs []error) {
	if len(c.Apply) == 0 {
		errs = append(errs, errors.New("apply is required; set it to the program that deploys an artifact, and its arguments"))
	}
	for _, command := range [][]string{c.Apply, c.Shift, c.Undo, c.Status} {
		if len(command) > 0 && command[0] == "" {
			errs = append(errs, errors.New("a command must start with a program name"))
		}
	}
	if (c.Repository == "") != (c.Commit == "") {
		errs = append(errs, errors.New("repository and commit must be set together"))
	}
	if c.StopTimeout < 0 {
		errs = append(errs, errors.New("stopTimeout must not be negative"))
	}
	why, hint := targets.Strategy("command", r.Target, r.Strategy)
	switch {
	case r.Undo == "" && why != "":
		errs = append(errs, errors.New(why+"; "+hint))
	case r.Removes() && len(c.Undo) == 0:
		errs = append(errs, errors.New("removing the application requires an undo command; add one, or remove the application manually"))
	}
	return errs
}
