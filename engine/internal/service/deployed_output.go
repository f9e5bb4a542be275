package service

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workflows"
)

// workerResponseTimeout is how long a worker may take to respond, in addition to the
// requested wait.
const workerResponseTimeout = 5 * time.Second

// readApplicationOutput returns the output of the application in an environment. It
// queries the worker on the application's host.
func (s *Service) readApplicationOutput(ctx context.Context, who Principal, req events.ReadDeployed) (*events.DeployedOutput, error) {
	e := s.o.Index.Environment(req.Environment)
	switch {
	case e == nil && s.o.Definitions.Current().Environments[req.Environment] == nil:
		return nil, s.environmentNotFound(req.Environment)
	case e == nil || e.Deployed == nil || e.Deployed.Artifact == "":
		return nil, notFoundErrorf(events.MissingDeployment, "nothing is deployed in %s", s.displayName(req.Environment))
	}
	line, _ := s.o.Index.Run(e.Deployed.Run)
	if !s.runReadFilter(who)(line.Workflow) {
		return nil, s.readDeniedError(who, workflows.KindWorkflow, line.Workflow, "the output of what "+line.Workflow+" deployed")
	}
	if d := s.o.Definitions.Current().Environments[req.Environment]; d != nil {
		for kind, value := range d.Spec.Target {
			settings, _ := value.(map[string]any)
			if why, hint := targets.OutputWithSettings(kind, settings); why != "" {
				return nil, notFoundErrorf(events.MissingDeployment, "%s; %s", why, hint)
			}
		}
	}
	workers := s.workers.observersOf(req.Environment)
	unseen := notFoundErrorf(events.MissingWorker, "no live worker can see what is running in %s; this requires a local or docker target and a worker on the same host", s.displayName(req.Environment))
	if len(workers) == 0 {
		return nil, unseen
	}
	wait := clampLongPoll(req.Wait)
	release, err := s.acquireLongPoll(who, wait)
	if err != nil {
		return nil, err
	}
	defer release()
	req.Wait = wait.Milliseconds()
	question, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, wait+workerResponseTimeout)
	defer cancel()
	p, err := bus.Ask(ctx, s.o.Broker.Work, workers, events.TopicDeployed, question)
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, nats.ErrNoResponders) {
		return nil, unseen
	}
	if err != nil {
		return nil, err
	}
	var out events.DeployedOutput
	return &out, json.Unmarshal(p, &out)
}

// observersOf returns the principals of the workers that report on an environment
// or, if none has yet, of all workers that deploy.
func (l *workerRegistry) observersOf(environment string) (names []string) {
	var others []string
	for _, w := range l.liveWorkers() {
		name, _, _ := strings.Cut(w.Worker, "/")
		switch {
		case slices.ContainsFunc(w.Targets, func(t events.TargetInfo) bool { return t.Environment == environment }):
			names = append(names, name)
		case slices.Contains(w.Kinds, "deploy"):
			others = append(others, name)
		}
	}
	if len(names) == 0 {
		names = others
	}
	slices.Sort(names)
	return slices.Compact(names)
}
