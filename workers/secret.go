package workers

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/blank"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// Secrets gives the values of the environment's secrets that the task's state
// names, by their names. From then on they are blanked in all that the task
// prints, reports and returns. An error is an *events.TaskError, for the result.
func (j *Job) Secrets(ctx context.Context) (map[string]string, error) {
	if j.Environment == nil || len(j.Environment.Secrets) == 0 || j.secrets != nil {
		return j.secrets, nil
	}
	values, err := secret.ResolveAll(ctx, j.Environment.Secrets)
	if err != nil {
		return nil, err
	}
	if j.hide != nil {
		j.hide(values)
	}
	j.secrets = values
	return values, nil
}

// Environ gives variables for a program, as "NAME=value", with what Secrets
// gives: a value secret:<name> becomes the secret, each secret is also
// PENSTOCK_SECRET_<NAME>, and the directory PENSTOCK_SECRETS has a file for each.
func (j *Job) Environ(ctx context.Context, variables map[string]string) ([]string, error) {
	values, err := j.Secrets(ctx)
	if err != nil {
		return nil, err
	}
	env, err := secret.Environ(variables, values)
	if err != nil {
		return nil, err
	}
	if len(values) > 0 && j.private != nil {
		dir, err := j.private()
		if err != nil {
			return nil, &events.TaskError{Code: codeDisk, Message: "the worker could not create a directory for the task's secrets: " + err.Error(), Retryable: true}
		}
		if err := secret.WriteFiles(dir, values, 0o600); err != nil {
			return nil, err
		}
		env["PENSTOCK_SECRETS"] = dir
	}
	var list []string
	for _, name := range slices.Sorted(maps.Keys(env)) {
		list = append(list, name+"="+env[name])
	}
	return list, nil
}

// learn takes the secrets that came with the answer which granted the attempt.
func (a *attempt) learn(answer events.Answer) {
	var started events.Started
	if a.task.Masked && json.Unmarshal(answer.Result, &started) == nil {
		a.secrets = started.Secrets
		a.blanker.Store(blank.New(started.Secrets))
	}
}

// unmasked is the task with its secrets in it.
func (a *attempt) unmasked() events.Task {
	task := *a.task
	task.With = task.Unmask(a.secrets)
	return task
}

// blank takes the secrets out of a result.
func (a *attempt) blank(r events.Result) events.Result {
	b := a.blanker.Load()
	if b == nil {
		return r
	}
	r.Outputs, r.Facts = b.Values(r.Outputs), b.Values(r.Facts)
	repairAncestry(r.Facts)
	if r.Error != nil {
		r.Error = new(*r.Error)
		r.Error.Code, r.Error.Message = b.Text(r.Error.Code), b.Text(r.Error.Message)
	}
	return r
}

// noSecrets is the result of a task whose secrets nobody has any more.
func noSecrets() events.Result {
	return Fail("secret_gone", "the values of the task's secret inputs are gone, for example after a restore; penstock retry asks for them again", false)
}
