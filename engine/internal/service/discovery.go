package service

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

const (
	// discoveryWait is how long a request waits for workers. It is short because
	// Prometheus abandons a request after its refresh interval.
	discoveryWait = 2 * time.Second
	// instanceQueryTimeout is how long a slow worker may take. Its response then serves
	// the next request.
	instanceQueryTimeout = 15 * time.Second
)

// listScrapeTargets returns the instances of the runs that the caller may read. If a
// worker does not respond, its last response is used, so that Prometheus keeps
// monitoring those instances and still learns of changes elsewhere.
func (s *Service) listScrapeTargets(ctx context.Context, who Principal, req events.ListInstances) ([]events.ScrapeTarget, error) {
	names := s.o.Index.Environments(s.o.Definitions.Current())
	if req.Environment != "" {
		if !slices.Contains(names, req.Environment) {
			return nil, s.environmentNotFound(req.Environment)
		}
		names = []string{req.Environment}
	}
	queries := map[string]<-chan struct{}{}
	for _, name := range names {
		if s.mayHaveInstances(name) {
			queries[name] = s.instances.refresh(name, func() ([]events.InstanceAddress, error) { return s.queryInstances(ctx, name) })
		} else {
			s.instances.forget(name)
		}
	}
	wait, cancel := context.WithTimeout(ctx, discoveryWait)
	defer cancel()
	list, reads := []events.ScrapeTarget{}, s.runReadFilter(who)
	for _, name := range slices.Sorted(maps.Keys(queries)) {
		select {
		case <-queries[name]:
		case <-wait.Done():
		}
		for _, in := range s.instances.last(name) {
			origin, err := s.findInstanceOrigin(ctx, name, in)
			if err != nil {
				return nil, err
			}
			if !reads(origin.workflow) {
				continue
			}
			labels := map[string]string{"environment": name, "host": in.Host, "digest": events.ArtifactDigest(in.Artifact), "commit": origin.commit, "run": origin.run}
			maps.DeleteFunc(labels, func(_, value string) bool { return value == "" })
			list = append(list, events.ScrapeTarget{Targets: []string{in.Address}, Labels: labels})
		}
	}
	return list, nil
}

// mayHaveInstances reports whether an environment has a target with a router, and a
// deployment that is live or in progress.
func (s *Service) mayHaveInstances(name string) bool {
	e := s.o.Index.Environment(name)
	if e == nil || e.Holder == nil && (e.Deployed == nil || e.Deployed.Artifact == "") {
		return false
	}
	d := s.o.Definitions.Current().Environments[name]
	if d == nil || len(d.Spec.Target) == 0 {
		return true
	}
	for kind, value := range d.Spec.Target {
		if settings, _ := value.(map[string]any); kind == "local" || kind == "docker" && settings["compose"] == nil {
			return true
		}
	}
	return false
}

// queryInstances queries the workers on an environment's host. The query outlives ctx.
func (s *Service) queryInstances(ctx context.Context, name string) (list []events.InstanceAddress, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), instanceQueryTimeout)
	defer cancel()
	request, err := json.Marshal(events.ListInstances{Environment: name})
	if err != nil {
		return nil, err
	}
	p, err := bus.Ask(ctx, s.o.Broker.Work, s.workers.observersOf(name), events.TopicInstances, request)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(p, &list)
	return list, err
}

// instanceOrigin is the deployment that an instance belongs to, with the values that
// canary queries use for it. Unknown values are empty.
type instanceOrigin struct{ run, workflow, commit string }

// findInstanceOrigin returns the origin of an instance. An instance that an undo started
// belongs to the deployment that was restored, not to the run that started it.
func (s *Service) findInstanceOrigin(ctx context.Context, environment string, in events.InstanceAddress) (instanceOrigin, error) {
	var live instanceOrigin
	for _, l := range s.o.Index.Environment(environment).Versions(s.o.Definitions.Current().Environment(environment)).Live {
		if run.SameArtifact(l.Ref, in.Artifact) {
			line, _ := s.o.Index.Run(l.Run)
			live = instanceOrigin{l.Run, cmp.Or(line.Workflow, l.Workflow), l.Source.Commit}
		}
	}
	line, found := s.o.Index.Run(in.Run)
	unknown := instanceOrigin{run: in.Run, workflow: line.Workflow}
	if !found || live.run == in.Run {
		return cmp.Or(live, unknown), nil
	}
	_, state, err := s.readLastRecord(ctx, line)
	if state == nil {
		return cmp.Or(live, unknown), err
	}
	for _, e := range slices.Backward(state.Effects) {
		switch {
		case e.Env != environment || !e.Deploys:
		case run.SameArtifact(e.Artifact, in.Artifact):
			return instanceOrigin{in.Run, line.Workflow, state.SourceOf(in.Artifact).Commit}, nil
		case e.Before != nil && run.SameArtifact(e.Before.Artifact, in.Artifact):
			restored, _ := s.o.Index.Run(e.Before.Run)
			return instanceOrigin{e.Before.Run, restored.Workflow, e.Before.Source.Commit}, nil
		}
	}
	return cmp.Or(live, unknown), nil
}

// instanceCache holds the last reported instances of each environment.
type instanceCache struct {
	mu            sync.Mutex
	byEnvironment map[string]*instanceReport
}

type instanceReport struct {
	instances []events.InstanceAddress
	querying  chan struct{} // nil unless a query is in progress
}

// refresh starts a query unless one is in progress, and returns a channel that is
// closed when it ends. A failed query changes nothing.
func (c *instanceCache) refresh(environment string, query func() ([]events.InstanceAddress, error)) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byEnvironment == nil {
		c.byEnvironment = map[string]*instanceReport{}
	}
	report := c.byEnvironment[environment]
	if report == nil {
		report = &instanceReport{}
		c.byEnvironment[environment] = report
	}
	if report.querying == nil {
		report.querying = make(chan struct{})
		go func() {
			instances, err := query()
			c.mu.Lock()
			defer c.mu.Unlock()
			if err == nil {
				report.instances = instances
			}
			close(report.querying)
			report.querying = nil
		}()
	}
	return report.querying
}

func (c *instanceCache) last(environment string) []events.InstanceAddress {
	c.mu.Lock()
	defer c.mu.Unlock()
	if report := c.byEnvironment[environment]; report != nil {
		return report.instances
	}
	return nil
}

func (c *instanceCache) forget(environment string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.byEnvironment, environment)
}
