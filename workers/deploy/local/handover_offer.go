package local

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os/exec"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
)

// handoverOffer is what a supervisor knows beyond its saved state. It contains secret
// values, so it must never be written to a file.
type handoverOffer struct {
	Error     string               `json:"error,omitempty"` // why there is no offer
	Groups    []offeredGroup       `json:"groups,omitempty"`
	Live      deploy.Group         `json:"live,omitempty"`
	Canary    deploy.Group         `json:"canary,omitempty"`
	Weights   map[deploy.Group]int `json:"weights,omitempty"`
	LastGroup int                  `json:"lastGroup"`
	Secrets   map[string][]byte    `json:"secrets,omitempty"` // by reference; a value may be binary
	Lacks     []string             `json:"lacks,omitempty"`
}

type offeredGroup struct {
	ID         deploy.Group      `json:"id"`
	Release    deploy.Release    `json:"release"`
	PortReason string            `json:"portReason,omitempty"`
	Worker     string            `json:"worker,omitempty"`
	Serving    bool              `json:"serving,omitempty"`
	Supervised bool              `json:"supervised,omitempty"`
	NoPort     bool              `json:"noPort,omitempty"`
	Requests   int64             `json:"requests,omitempty"` // with Errors, the baseline for the next version's error rate
	Errors     int64             `json:"errors,omitempty"`
	Timed      int64             `json:"timed,omitempty"` // with Waits, the baseline for its hung requests
	Waits      int64             `json:"waits,omitempty"`
	Instances  []offeredInstance `json:"instances,omitempty"`
	Workers    []offeredGroup    `json:"workers,omitempty"`
}

type offeredInstance struct {
	instanceReport
	Started   time.Time `json:"started"`
	PID       int       `json:"pid,omitempty"`
	Port      int       `json:"port,omitempty"`
	WorkDir   string    `json:"workDir,omitempty"`
	Env       [][]byte  `json:"env,omitempty"`     // for health commands
	Backend   string    `json:"backend,omitempty"` // its ID in the cookies of sticky sessions
	Routed    bool      `json:"routed,omitempty"`
	Unhealthy bool      `json:"unhealthy,omitempty"`
	Restarts  int       `json:"restarts,omitempty"`
	Failing   int       `json:"failing,omitempty"`
}

// instanceReport is what only the parent of an instance knows about it.
type instanceReport struct {
	Name        string `json:"name"`
	InFlight    int    `json:"inFlight,omitempty"` // requests that began before the handover
	OutputBytes int64  `json:"outputBytes,omitempty"`
	Exited      bool   `json:"exited,omitempty"`
	Exit        string `json:"exit,omitempty"`
}

// handedInstance is a predecessor's view of an instance that it has handed over.
type handedInstance struct {
	process  host.Instance
	backend  *backend // nil if it had no traffic
	output   *output  // nil if it exited long ago
	reported instanceReport
}

func (in *handedInstance) report(r *router) instanceReport {
	out := instanceReport{Name: in.process.Name(), Exited: hasExited(in.process)}
	if out.Exited {
		out.Exit = in.process.Exit()
	}
	if in.backend != nil {
		r.mu.Lock()
		out.InFlight = in.backend.inFlight
		r.mu.Unlock()
	}
	if in.output != nil {
		in.output.mu.Lock()
		out.OutputBytes = in.output.total
		in.output.mu.Unlock()
	}
	return out
}

// allGroups returns the groups of all releases and of their workers.
func (s *supervisor) allGroups() (all []*group) {
	s.mu.Lock()
	groups := slices.Collect(maps.Values(s.groups))
	s.mu.Unlock()
	for _, g := range groups {
		all = append(all, g.withWorkers()...)
	}
	return all
}

// pauseMonitors stops checking and restarting the instances until resumeMonitors is
// called. The caller holds the supervisor's turn.
func (g *group) pauseMonitors() {
	g.mu.Lock()
	list := slices.Clone(g.instances)
	g.mu.Unlock()
	for _, in := range list {
		in.cancel()
	}
	for _, in := range list {
		in.monitor.Wait()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, in := range list {
		in.supervised = false
		in.ctx, in.cancel = context.WithCancel(context.Background())
		if in.restarting && !hasExited(in.process) { // it gets traffic after its next passed check
			in.restarting, in.health.unhealthy = false, true
		}
	}
}

func (g *group) resumeMonitors() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.supervised {
		g.superviseLocked()
	}
}

// newOffer describes the environment. The monitors are paused.
func (s *supervisor) newOffer() (offer handoverOffer, instances []*handedInstance) {
	s.mu.Lock()
	groups := slices.SortedFunc(maps.Values(s.groups), compareGroups)
	offer.LastGroup = s.lastGroup
	offer.Live, offer.Canary = cmp.Or(s.live, &group{}).id, cmp.Or(s.canary, &group{}).id
	s.mu.Unlock()
	s.router.countHangs()
	for _, g := range groups {
		offered, waits := g.offer(&instances), s.router.metrics.waitsOf(g.id)
		offered.Timed, offered.Waits = waits.requests, waits.waits
		offer.Groups = append(offer.Groups, offered)
	}
	s.router.mu.Lock()
	offer.Weights = maps.Clone(s.router.weights)
	s.router.mu.Unlock()
	offer.Secrets, offer.Lacks = map[string][]byte{}, s.secrets.missingReferences()
	s.secrets.mu.Lock()
	defer s.secrets.mu.Unlock()
	for reference, cached := range s.secrets.values {
		offer.Secrets[reference] = []byte(cached.value)
	}
	return offer, instances
}

// offer describes the group and its workers, and appends their instances to handed.
func (g *group) offer(handed *[]*handedInstance) offeredGroup {
	recent := g.s.router.outcomesOf(g.id).recent()
	out := offeredGroup{ID: g.id, Release: g.release, PortReason: g.health.portReason, Worker: g.worker, Requests: recent.requests, Errors: recent.errors}
	for _, w := range g.withWorkers()[1:] {
		out.Workers = append(out.Workers, w.offer(handed))
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	out.Serving, out.Supervised, out.NoPort = g.serving, g.supervised, g.noPort
	for _, in := range g.instances {
		h := &handedInstance{process: in.process, backend: in.backend, output: g.s.outputs.find(g.s.logPath(in.process.Name()))}
		h.reported = h.report(g.s.router)
		one := offeredInstance{instanceReport: h.reported, Started: in.process.Started(),
			Routed: in.routed, Unhealthy: in.health.unhealthy, Restarts: in.restarts, Failing: in.failing}
		if p, ok := in.process.(*process); ok {
			one.PID, one.Port, one.WorkDir = p.pid, p.port, p.work
			for _, variable := range p.cmd.Env {
				one.Env = append(one.Env, []byte(variable))
			}
		}
		if in.backend != nil {
			one.Backend = in.backend.id
		}
		out.Instances, *handed = append(out.Instances, one), append(*handed, h)
	}
	return out
}

// find returns the output whose log file is path, or nil.
func (p *outputSet) find(path string) *output {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.list, func(o *output) bool { return o.path == path }); i >= 0 {
		return p.list[i]
	}
	return nil
}

// applyOffer sets up a new supervisor as the offer describes. It starts nothing.
func (s *supervisor) applyOffer(offer handoverOffer, from *predecessor) {
	for reference, value := range offer.Secrets {
		s.secrets.store(reference, string(value))
	}
	for _, reference := range offer.Lacks {
		s.secrets.markMissing(reference)
	}
	var newest *group
	for _, offered := range offer.Groups { // the oldest first
		s.router.metrics.register(offered.ID, offered.Release)
		s.router.metrics.ofGroup(offered.ID, offered.Release.Artifact).inheritedWaits = waitRate{offered.Timed, offered.Waits}
		g := s.inheritGroup(offered, from)
		s.groups[g.id] = g
		if _, ok := offer.Weights[g.id]; ok {
			newest = g
		}
	}
	s.live, s.canary, s.lastGroup = s.groups[offer.Live], s.groups[offer.Canary], offer.LastGroup
	if newest != nil {
		s.updateRoutingRules(newest)
	}
	s.router.setWeights(offer.Weights)
}

func (s *supervisor) inheritGroup(o offeredGroup, from *predecessor) *group {
	g := &group{id: o.ID, release: o.Release, health: healthCheck{Settings: o.Release.Settings, portReason: o.PortReason}, worker: o.Worker, s: s,
		serving: o.Serving, supervised: o.Supervised, noPort: o.NoPort}
	for i := range o.Requests {
		s.router.outcomesOf(g.id).add(i*o.Errors/o.Requests != (i+1)*o.Errors/o.Requests) // spreads the errors evenly
	}
	for _, w := range o.Workers {
		g.workers = append(g.workers, s.inheritGroup(w, from))
	}
	for _, offered := range o.Instances {
		g.instances = append(g.instances, g.inheritInstance(offered, from))
	}
	return g
}

func (g *group) inheritInstance(o offeredInstance, from *predecessor) *instance {
	in := newInstance(unstartedInstance{o.Name, o.Started, errors.New(o.Exit)})
	in.health.unhealthy, in.restarts, in.failing = o.Unhealthy, o.Restarts, o.Failing
	if o.Exited {
		return in
	}
	p := &process{name: o.Name, cmd: &exec.Cmd{}, pid: o.PID, port: o.Port, started: o.Started, work: o.WorkDir,
		done: make(chan struct{}), stopTimeout: stopTimeout(g.release)}
	for _, variable := range o.Env {
		p.cmd.Env = append(p.cmd.Env, string(variable))
	}
	in.process = p
	if o.Backend != "" {
		in.backend, in.routed = g.s.router.add(g.id, p.Address(), g.release.Artifact), o.Routed
		in.backend.id = o.Backend
		g.s.router.setUp(in.backend, o.Routed)
	}
	out := &output{path: g.s.logPath(o.Name), artifact: g.release.Artifact, attempt: g.release.Attempt, total: o.OutputBytes} // the predecessor writes the file
	g.s.outputs.add(out)
	from.instances[o.Name] = &inheritedInstance{process: p, backend: in.backend, output: out}
	from.apply(o.instanceReport)
	return in
}
