package workflows

import (
	"cmp"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/workflows/internal/paths"
)

// A run releases an environment when it moves to a state that does not use it, and a
// parallel state releases those that no branch still needs. A run holds one
// environment while requesting another only while a canary is unfinished, that is,
// neither completed nor rolled back. Two runs that do so in opposite order deadlock.

// lockOrder records a state that requests one environment while the run holds
// another.
type lockOrder struct {
	workflow        string
	held, requested string // environment names
	holder, state   string // the state with the unfinished deployment, and the requesting state
	child           string // the child workflow that makes the request, if any
	describePath    func() string
}

// lockOrders maps each pair of held and requested environment to its first
// occurrence.
type lockOrders map[[2]string]lockOrder

// findOpposite returns the entry that locks the same two environments as c in the
// opposite order.
func (cs lockOrders) findOpposite(c lockOrder) (lockOrder, bool) {
	o, ok := cs[[2]string{c.requested, c.held}]
	return o, ok && c.requested != c.held
}

// maxLockOrders is the maximum number of entries in a lockOrders.
const maxLockOrders = 10_000

// addWorkflow records each state of a workflow that requests one environment while
// the run holds another.
func (cs lockOrders) addWorkflow(f *flowGraph) {
	for i, s := range f.states {
		d := s.Rollout()
		if d == nil || d.Strategy != "canary" || !f.reachable[i] || d.Environment == "" {
			continue
		}
		for inputs := range f.workflow.bindings(environmentInput(d.Environment)) {
			cs.addCanary(f, i, inputs)
		}
	}
}

// addCanary records the requests of a run with the given inputs while the canary in
// state i is unfinished.
func (cs lockOrders) addCanary(f *flowGraph, i int, inputs map[string]any) {
	s, sp := f.states[i], f.Follow(f.deploymentUnfinished(i))
	held := bindPlace(s.Rollout().Environment, inputs)
	for j, other := range f.states {
		if !sp.May(j, true) {
			continue
		}
		for _, a := range f.lockRequests(other, inputs) {
			key := [2]string{held, a.environment}
			if _, known := cs[key]; known || len(cs) >= maxLockOrders || a.child == "" && a.environment == held {
				continue
			}
			cs[key] = lockOrder{workflow: f.workflow.Metadata.Name, held: held, requested: a.environment, holder: s.Name, state: other.Name,
				child: a.child, describePath: func() string { return f.Told(sp.Way(j, true), j) }}
		}
	}
}

// lockRequest is an environment that a state requests, directly or through a child
// run.
type lockRequest struct{ environment, child string }

func (f *flowGraph) lockRequests(s *State, inputs map[string]any) []lockRequest {
	var found []lockRequest
	for _, b := range s.Bodies() {
		if b.Workflow != nil {
			for _, name := range childEnvironments(f.catalog, b.Workflow.Name, map[string]bool{}) {
				found = append(found, lockRequest{name, b.Workflow.Name})
			}
			continue
		}
		if d := b.Rollout(); d != nil && d.Resume != "" || f.catalog.isPlanTask(b) {
			continue
		}
		places, _ := f.catalog.bodyEnvironments(b.bindInputs(inputs), s.ForEach)
		for _, name := range places {
			found = append(found, lockRequest{environment: name})
		}
	}
	for _, name := range s.Compensate {
		if of := f.workflow.Spec.States[name]; of != nil && of.Compensate == nil {
			found = append(found, f.lockRequests(of, inputs)...)
		}
	}
	return found
}

// childEnvironments returns the environments used by a workflow and its descendants.
func childEnvironments(c *Catalog, name string, seen map[string]bool) []string {
	w := c.Workflows[name]
	if w == nil || seen[name] || TooLarge(w) {
		return nil
	}
	seen[name] = true
	var found []string
	for _, s := range w.Spec.States {
		for _, b := range s.Bodies() {
			if b.Workflow != nil {
				found = append(found, childEnvironments(c, b.Workflow.Name, seen)...)
			}
			if !c.isPlanTask(b) {
				places, _ := c.bodyEnvironments(b, s.ForEach)
				found = append(found, places...)
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// checkLockOrder reports lock orders that can deadlock. A conflict between two
// workflows is only a warning in both, because neither is wrong on its own.
func (k *docChecker) checkLockOrder(f *flowGraph) {
	own := lockOrders{}
	own.addWorkflow(f)
	for _, key := range slices.SortedFunc(maps.Keys(own), func(a, b [2]string) int { return cmp.Or(cmp.Compare(a[0], b[0]), cmp.Compare(a[1], b[1])) }) {
		c := own[key]
		path := Join("spec.states", c.state)
		if c.held == c.requested {
			k.errorAtKey(path, "lock-order", "finish the deployment first, or use a different environment in the child run",
				"state %q can deadlock: its child run %s requests environment %s, which %s still holds (%s)", c.state, c.child, c.requested, c.holder, c.describePath())
			continue
		}
		if other, ok := own.findOpposite(c); ok {
			if c.held < c.requested { // report each pair once
				k.errorAtKey(path, "lock-order", "finish or roll back one deployment before the other starts",
					"two runs can deadlock: %s requests environment %s while %s holds %s (%s), and %s requests %s while %s holds %s",
					c.state, c.requested, c.holder, c.held, c.describePath(), other.state, other.requested, other.holder, other.held)
			}
			continue
		}
		if other, ok := k.allLockOrders().findOpposite(c); ok && other.workflow != c.workflow {
			k.warnAtKey(path, "lock-order", "use the environments in the same order in all workflows",
				"runs can deadlock: %s requests environment %s while %s holds %s, and in workflow %s, %s requests %s while %s holds %s",
				c.state, c.requested, c.holder, c.held, other.workflow, other.state, other.requested, other.holder, other.held)
		}
	}
}

// collectLockOrders returns the lock orders of all workflows. It ignores conditions,
// which may not be compiled yet.
func (ck *Checker) collectLockOrders() lockOrders {
	all := lockOrders{}
	for _, name := range sortedKeys(ck.catalog.Workflows) {
		w := ck.catalog.Workflows[name]
		if TooLarge(w) || !slices.ContainsFunc(w.Ordered(), (*State).startsCanary) {
			continue
		}
		if f := newFlowGraph(ck.catalog, w, nil); f.Initial != paths.End {
			all.addWorkflow(f)
		}
	}
	return all
}
