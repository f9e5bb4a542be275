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

// Secrets returns the values of the environment secrets that the task's state
// lists, by name. After the call, they are masked in everything that the task
// prints, reports and returns. Any error is an *events.TaskError that can be
// used in the result. A Worker renews the leases of dynamic Vault secrets until
// the task ends.
func (j *Job) Secrets(ctx context.Context) (map[string]string, error) {
	if j.Environment == nil || len(j.Environment.Secrets) == 0 || j.secrets != nil {
		return j.secrets, nil
	}
	values, err := secret.ResolveAll(j.leases.Attach(ctx), j.Environment.Secrets)
	if err != nil {
		return nil, err
	}
	if j.maskSecrets != nil {
		j.maskSecrets(values)
	}
	j.secrets = values
	return values, nil
}

// Environ returns environment variables for a program as "NAME=value",
// including the values from Secrets. A value of secret:<name> is replaced with
// that secret, each secret is also set as PENSTOCK_SECRET_<NAME>, and
// PENSTOCK_SECRETS names a directory with one file per secret.
func (j *Job) Environ(ctx context.Context, variables map[string]string) ([]string, error) {
	values, err := j.Secrets(ctx)
	if err != nil {
		return nil, err
	}
	env, err := secret.Environ(variables, values)
	if err != nil {
		return nil, err
	}
	if len(values) > 0 && j.privateDir != nil {
		dir, err := j.privateDir()
		if err != nil {
			return nil, &events.TaskError{Code: codeDisk, Message: "cannot create a directory for the task's secrets: " + err.Error(), Retryable: true}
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

// storeSecrets saves the secrets from the response that granted the attempt.
func (a *attempt) storeSecrets(answer events.Answer) {
	var started events.Started
	if a.task.Masked && json.Unmarshal(answer.Result, &started) == nil {
		a.secrets = started.Secrets
		a.blanker.Store(blank.New(started.Secrets))
	}
}

// unmasked returns the task with its secret values filled in.
func (a *attempt) unmasked() events.Task {
	task := *a.task
	task.With = task.Unmask(a.secrets)
	return task
}

// maskResult masks the secrets in a result.
func (a *attempt) maskResult(r events.Result) events.Result {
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

// secretsGoneResult is the result of a task whose secret inputs are no longer
// available.
func secretsGoneResult() events.Result {
	return Fail("secret_gone", "the task's secret inputs are no longer available, for example after a restore; run penstock retry to enter them again", false)
}
