package service

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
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
			workflow, source, err := s.findInstanceOrigin(ctx, name, in)
			if err != nil {
				return nil, err
			}
			if !reads(workflow) {
				continue
			}
			labels := map[string]string{"environment": name, "host": in.Host, "digest": events.ArtifactDigest(in.Artifact), "commit": source.Commit, "run": in.Run}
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

// findInstanceOrigin returns the workflow that deployed an instance, and the source
// that canary queries use for its artifact. Both are empty if they are unknown.
func (s *Service) findInstanceOrigin(ctx context.Context, environment string, in events.InstanceAddress) (workflow string, source record.Source, err error) {
	line, found := s.o.Index.Run(in.Run)
	for _, live := range s.o.Index.Environment(environment).Versions(s.o.Definitions.Current().Environment(environment)).Live {
		if live.Run == in.Run && run.SameArtifact(live.Ref, in.Artifact) {
			if found {
				return line.Workflow, live.Source, nil
			}
			return live.Workflow, live.Source, nil
		}
	}
	if !found {
		return "", source, nil
	}
	_, state, err := s.readLastRecord(ctx, line)
	if state != nil {
		source = state.SourceOf(in.Artifact)
	}
	return line.Workflow, source, err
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
