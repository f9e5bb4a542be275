package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// Size limits for the value of a secret input. There is a minimum because a very
// short secret would match unrelated text, which would then be masked everywhere.
const (
	minSecretBytes = 6
	maxSecretBytes = 64 << 10
)

// maskSecretInputs replaces the secret inputs of a run with masks. It stores their
// values only if the principal may do the action.
func (s *Service) maskSecretInputs(ctx context.Context, who Principal, action, id string, wf *workflows.Workflow, inputs record.Values) (record.Values, error) {
	if problems := SecretInputErrors(wf, inputs); len(problems) > 0 {
		return nil, invalidInputsError(wf, problems)
	}
	hidden, values, err := run.HideSecrets(wf, inputs, func(input, value string) string { return s.o.Secrets.Mask(id, input, value) })
	if err != nil {
		return nil, requestErrorf(events.CodeInvalid, "workflow %s: %v", wf.Metadata.Name, err)
	}
	if cat := s.o.Definitions.Current(); !cat.Permits(s.principalRoles(who, cat), action, workflows.RunOf(wf)) {
		return hidden, nil // do not store the values, because the run will deny the command
	}
	for mask, value := range values {
		if err := s.o.Secrets.Put(ctx, id, mask, value); err != nil {
			return nil, s.wrapStoreFull("nothing was started", err)
		}
	}
	return hidden, nil
}

// invalidInputsError returns the error for a request with invalid inputs.
func invalidInputsError(wf *workflows.Workflow, problems []events.InputError) error {
	invalid := events.InputErrors{Workflow: wf.Metadata.Name, Errors: problems}
	return &answerError{withResult(events.Answer{Status: events.StatusError, Code: events.CodeInvalid, Reason: invalid.Error()}, invalid)}
}

// plainInputErrors returns the problems with the inputs that are not secret.
func plainInputErrors(wf *workflows.Workflow, inputs record.Values) []events.InputError {
	_, err := run.ReadInputs(wf, inputs, true)
	invalid, ok := errors.AsType[*events.InputErrors](err)
	if !ok {
		return nil
	}
	return slices.DeleteFunc(invalid.Errors, func(e events.InputError) bool {
		decl := wf.Spec.Inputs[e.Input]
		return decl != nil && decl.Secret
	})
}

// missingSecretsError returns the error for a request that lacks secret inputs. It
// lists their names as data, so that a client can prompt for them and retry.
func missingSecretsError(reason string, names []string) error {
	a := events.Answer{Status: events.StatusError, Code: events.CodeInvalid, Reason: reason + ": " + strings.Join(names, ", ")}
	return &answerError{withResult(a, events.SecretsNeeded{Secrets: names})}
}

// SecretInputErrors returns the problems with the values of secret inputs. The
// messages never contain a value.
func SecretInputErrors(wf *workflows.Workflow, inputs record.Values) (problems []events.InputError) {
	for _, name := range slices.Sorted(maps.Keys(inputs)) {
		_, secrets, err := run.HideSecrets(wf, record.Values{name: inputs[name]}, func(input, _ string) string { return input })
		value, isString := inputs[name].(string)
		switch {
		case err != nil && !isString:
			problems = append(problems, events.InputError{Input: name, Code: events.InputInvalid, Message: "a secret must be a string"})
		case err != nil:
			problems = append(problems, events.InputError{Input: name, Code: events.InputPattern, Message: "the secret does not match the pattern " + wf.Spec.Inputs[name].Pattern})
		case len(secrets) > 0 && (len(value) < minSecretBytes || len(value) > maxSecretBytes):
			problems = append(problems, events.InputError{Input: name, Code: events.InputInvalid,
				Message: fmt.Sprintf("the secret has %s; it must have %d to %d", render.Count(len(value), "byte"), minSecretBytes, maxSecretBytes)})
		}
	}
	return problems
}

func (s *Service) retryRun(ctx context.Context, who Principal, req events.RetryRun) (a events.Answer, err error) {
	line, err := s.resolveMutableRun(ctx, req.Run)
	if err != nil {
		return a, err
	}
	st, _, d, err := s.loadRun(ctx, line.ID)
	if err != nil {
		return a, err
	}
	gone := run.SecretsToRetry(d, st, req.From)
	if gone = slices.DeleteFunc(gone, func(name string) bool { return req.Secrets[name] != "" }); len(gone) > 0 {
		return a, missingSecretsError("secret inputs are deleted when a run ends; provide these again", gone)
	}
	given := record.Values{}
	for name, value := range req.Secrets {
		if in := d.Workflow.Spec.Inputs[name]; in == nil || !in.Secret {
			return a, requestErrorf(events.CodeInvalid, "workflow %s has no secret input %q", st.Workflow, name)
		}
		given[name] = value
	}
	if given, err = s.maskSecretInputs(ctx, who, workflows.ActRunRetry, st.Keeper(), d.Workflow, given); err != nil {
		return a, err
	}
	for name := range req.Secrets {
		req.Secrets[name], _ = given[name].(string)
	}
	req.Run = line.ID
	return s.sendCommand(ctx, who, record.Run, line.ID, record.Input{ID: who.Name + ":" + req.ID, Kind: record.InRetry, Retry: &req}), nil
}

// withTaskSecrets wraps the response that grants a task, adding the values of the
// task's secret inputs.
func (s *Service) withTaskSecrets(who Principal, req events.StartRequest, grant deferredAnswer) deferredAnswer {
	return func(ctx context.Context, reply func(events.Answer)) {
		grant(ctx, func(a events.Answer) {
			if a.Status != events.StatusApplied && a.Status != events.StatusAlready {
				reply(a)
				return
			}
			go func() { // the reply callback must not block
				ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
				defer cancel()
				if err := s.addTaskSecrets(ctx, who, req, &a); err != nil {
					s.o.Log.Error("cannot send a worker the secret inputs of its task yet", "run", req.Run, "error", err)
					a = events.Answer{Status: events.StatusBusy, Reason: "cannot read the secret inputs of the task right now", RetryAfter: 1000}
				}
				reply(a)
			}()
		})
	}
}

func (s *Service) addTaskSecrets(ctx context.Context, who Principal, req events.StartRequest, a *events.Answer) error {
	st, _, d, err := s.loadRun(ctx, req.Run)
	if err != nil {
		return err
	}
	keeper, masks := run.SecretsOfTask(d, st, req.Task, qualifiedWorkerName(who, req.Worker))
	values, err := s.o.Secrets.Get(ctx, keeper, masks)
	if err != nil {
		return err
	}
	a.Result, err = json.Marshal(events.Started{Secrets: values})
	return err
}
