package local

import (
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// State is the status of an environment, as returned by Status.
type State struct {
	Dir         string        `json:"dir"`
	Environment string        `json:"environment,omitempty"`
	Supervisor  int           `json:"supervisor,omitempty"` // its process id; 0 when it is not running
	URL         string        `json:"url,omitempty"`        // of the router; "" before the first deployment, or for a program without a port
	Live        *Live         `json:"live,omitempty"`       // nil when nothing is live
	Beside      *Beside       `json:"beside,omitempty"`     // the canary, if one is in progress
	Groups      []GroupStatus `json:"groups,omitempty"`     // what is running
	Deploying   []string      `json:"deploying,omitempty"`  // attempts in progress
	Restoring   bool          `json:"restoring,omitempty"`  // the live release is being restarted
	Lacks       []string      `json:"lacks,omitempty"`      // references to missing secrets that instances need to start
	Requests    Requests      `json:"requests"`             // since the supervisor started
	Fence       events.Fence  `json:"fence"`                // the highest seen
}

// Live is the release that gets the traffic.
type Live struct {
	Artifact string    `json:"artifact"`
	Previous string    `json:"previous,omitempty"` // what was live before
	Run      string    `json:"run"`
	Attempt  string    `json:"attempt"`
	Since    time.Time `json:"since"`
}

// Beside is a canary: a release that gets part of the traffic alongside the live one.
type Beside struct {
	Artifact string    `json:"artifact"`
	Run      string    `json:"run"`
	Attempt  string    `json:"attempt"`
	Weight   int       `json:"weight"` // percentage
	Since    time.Time `json:"since"`
}

// GroupStatus describes the instances of one release.
type GroupStatus struct {
	Group     deploy.Group     `json:"group"`
	Artifact  string           `json:"artifact"`
	Run       string           `json:"run,omitempty"` // ID of the run that deployed it
	Weight    int              `json:"weight"`        // share of the traffic, relative to the other groups
	InFlight  int              `json:"inFlight"`
	Instances []InstanceStatus `json:"instances"`
}

// InstanceStatus describes one process or container.
type InstanceStatus struct {
	Name      string `json:"name"`
	Worker    string `json:"worker,omitempty"` // its name in Settings.Workers, if it is a background worker
	PID       int    `json:"pid"`              // 0 for a container
	Port      int    `json:"port"`
	Running   bool   `json:"running"`
	Idle      bool   `json:"idle,omitempty"`      // it is not healthy, or not yet, and gets no traffic
	Unhealthy bool   `json:"unhealthy,omitempty"` // it fails its health check; it gets traffic only if all instances do
	Restarts  int    `json:"restarts,omitempty"`
	Failing   int    `json:"failing,omitempty"` // consecutive restarts after running for less than a minute
	Log       string `json:"log"`               // the path of its log file
}

// publicState converts the saved state to a State.
func publicState(dir string, st state) State {
	out := State{Dir: dir, Environment: st.Environment, Fence: st.Fence, URL: st.url()}
	if l := st.Live; l != nil {
		out.Live = &Live{Artifact: l.Release.Artifact, Previous: l.Previous, Run: l.Release.Run, Attempt: l.attempt(), Since: l.Since}
	}
	if b := st.Beside; b != nil {
		out.Beside = &Beside{Artifact: b.Release.Artifact, Run: b.Release.Run, Attempt: b.By, Weight: b.Weight, Since: b.Since}
	}
	for _, p := range st.Pending {
		out.Deploying = append(out.Deploying, p.Attempt)
	}
	return out
}

func (s *supervisor) status() State {
	s.mu.Lock()
	out := publicState(s.dir, s.state)
	out.Restoring = s.restoring
	groups := slices.SortedFunc(maps.Values(s.groups), compareGroups)
	s.mu.Unlock()
	out.Requests, out.Lacks = s.router.counts(), s.secrets.missingReferences()
	for _, g := range groups {
		out.Groups = append(out.Groups, g.status())
	}
	return out
}

func (g *group) status() GroupStatus {
	out := GroupStatus{Group: g.id, Artifact: g.release.Artifact, Run: g.release.Run, Weight: g.s.router.weight(g.id)}
	out.InFlight, _ = g.s.router.inFlight(g.id)
	for _, part := range g.withWorkers() {
		out.Instances = append(out.Instances, part.instanceStatuses()...)
	}
	return out
}

func (g *group) instanceStatuses() (list []InstanceStatus) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, in := range g.instances {
		p := in.process
		one := InstanceStatus{Name: p.Name(), PID: p.PID(), Port: portOf(p.Address()), Running: !hasExited(p), Idle: !in.routed,
			Unhealthy: in.health.unhealthy, Restarts: in.restarts, Log: g.s.logPath(p.Name())}
		if !one.Running || time.Since(p.Started()) < stableUptime {
			one.Failing = in.failing
		}
		if g.worker != "" {
			one.Worker, one.Port, one.Idle = g.worker, 0, in.restarting
		}
		list = append(list, one)
	}
	return list
}

// logs returns the names of the group's log files.
func (g *group) logs() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var names []string
	for _, in := range g.instances {
		name := filepath.Base(g.s.logPath(in.process.Name()))
		names = append(names, name, name+".1")
	}
	return names
}

func portOf(address string) int {
	_, text, _ := net.SplitHostPort(address)
	port, _ := strconv.Atoi(text)
	return port
}

func (r *router) weight(g deploy.Group) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.weights[g]
}

// keepLogs is how many log files of exited instances are kept.
const keepLogs = 20

func pruneLogs(dir string, inUse []string) {
	prune(filepath.Join(dir, logsDir), keepLogs, func(name string) bool { return slices.Contains(inUse, name) })
}
