package workflows

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows/internal/paths"
)

// checkStateOrder checks that a state named in compensate, resume or binds can run
// before the state that names it.
func (k *docChecker) checkStateOrder(f *flowGraph) {
	for i, s := range f.states {
		if !f.reachable[i] {
			continue
		}
		path := Join("spec.states", s.Name)
		for j, name := range s.Compensate {
			if of, ok := f.stateIndex[name]; ok && isUndoable(f.states[of]) && !f.Leads(of, i) {
				k.errorAtValue(indexPath(path+".compensate", j), "never-ran", "", "state %q cannot run before %q, so there is nothing to undo", name, s.Name)
			}
		}
		if d := s.Rollout(); d != nil && d.Resume != "" {
			k.checkResumePaths(f, path+"."+s.Kind()+".resume", i)
		}
		for at, a := range s.Approvals() {
			for j, bound := range a.Binds {
				name, _, _ := strings.Cut(bound, ".")
				of, ok := f.stateIndex[name]
				if ok && of != i && !f.Leads(of, i) {
					k.errorAtValue(indexPath(path+"."+at+".binds", j), "never-ran", "bind a value that exists when the approval is requested", "state %q cannot run before %q, so there is nothing to bind", name, s.Name)
				}
			}
		}
	}
}

// deploymentUnfinished returns a paths.Fact that is true while the state's
// deployment is stopped partway.
func (f *flowGraph) deploymentUnfinished(deploy int) paths.Fact {
	name := f.states[deploy].Name
	return func(e *paths.Edge, was bool) bool {
		s := f.states[e.From]
		switch d := s.Rollout(); {
		case e.From == deploy, d != nil && d.Resume == name:
			return e.Outcome == "inconclusive" || e.Event != "" || e.Cancelled
		case s.Compensate != nil && slices.Contains(s.Compensate, name) && e.Outcome == "succeeded":
			return false
		}
		return was
	}
}

// checkResumePaths checks that a resumed deployment is unfinished on every path.
func (k *docChecker) checkResumePaths(f *flowGraph, path string, at int) {
	name := f.states[at].Rollout().Resume
	of, ok := f.stateIndex[name]
	if !ok || !f.states[of].startsCanary() {
		return
	}
	sp := f.Follow(f.deploymentUnfinished(of))
	switch {
	case !sp.May(at, false):
	case !sp.May(at, true):
		k.errorAtValue(path, "nothing-unfinished", "enter this state through onInconclusive, directly or after an approval", "state %q is never unfinished when the run enters %q", name, f.states[at].Name)
	default:
		// Only a warning, because the state fails with a clear error at run time.
		k.warnAtValue(path, "nothing-unfinished", "enter this state only when "+name+" ended inconclusive", "state %q may not be unfinished on the path %s", name, f.Told(sp.Way(at, false), at))
	}
}

// maxProofNodes is the maximum number of search nodes explored to prove an
// invariant.
const maxProofNodes = 100_000

// checkInvariant explores all paths that invariant i can distinguish and reports one
// that violates it.
func (k *docChecker) checkInvariant(f *flowGraph, i int) {
	inv := f.workflow.Spec.Invariants[i]
	path := indexPath("spec.invariants", i) + ".never"
	if inv.Never == nil || inv.Never.Program == nil || f.Initial == paths.End {
		return
	}
	p := newInvariantProof(f, inv.Never)
	broken, ok := p.findViolation()
	switch {
	case p.err != nil:
		k.errorAtValue(path, "invariant-fails", `read optional values with a default: labels.?tier.orValue("")`, "cannot evaluate the invariant: %s", p.err)
	case !ok:
		k.warnAtKey(path, "not-proved", "it is still enforced at run time; to prove it, make it read fewer states",
			"cannot prove the invariant: there are more than %d cases to check", maxProofNodes)
	case broken != "":
		what := cmp.Or(inv.Message, "the condition must never be true")
		k.errorAtValue(path, "invariant-broken", "change that path or the invariant", "the path %s violates this invariant: %s", broken, what)
	}
}

// proofNode is a node of the invariant search: a state, and the history that the
// invariant can observe.
type proofNode struct {
	state     int
	seen      uint64 // one bit per entry of invariantProof.historyFlags
	cancelled bool
}

// invariantProof searches for a path that violates an invariant.
type invariantProof struct {
	graph        *flowGraph
	never        *Expr
	enteredBits  map[int]uint64 // by state: the bit set when it is entered
	approvedBits map[int]uint64 // by approval state: the bit set when it succeeds
	historyFlags []historyFlag
	results      map[invariantInput]bool // cached values of the invariant
	err          error
	predecessors map[proofNode]proofStep
}

type historyFlag struct {
	variable string // entered__ or approved__
	name     string
}

// invariantInput is the part of a proofNode that an invariant can observe.
type invariantInput struct {
	seen    uint64
	outcome string
}

// proofStep records how the search reached a proofNode.
type proofStep struct {
	edge     *paths.Edge
	previous proofNode
}

// Names of the hidden variables that implement entered(), approved() and outcome().
// They must match the names in package parse.
const (
	enteredName  = "entered__"
	approvedName = "approved__"
	outcomeName  = "outcome__"
)

func newInvariantProof(f *flowGraph, never *Expr) *invariantProof {
	p := &invariantProof{graph: f, never: never, enteredBits: map[int]uint64{}, approvedBits: map[int]uint64{}, results: map[invariantInput]bool{}, predecessors: map[proofNode]proofStep{}}
	for _, ref := range never.Program.Refs() {
		if len(ref) < 2 || ref[0] != enteredName && ref[0] != approvedName || len(p.historyFlags) == 64 {
			continue
		}
		bit := uint64(1) << len(p.historyFlags)
		p.historyFlags = append(p.historyFlags, historyFlag{ref[0], ref[1]})
		if at, ok := f.stateIndex[ref[1]]; ok {
			if ref[0] == enteredName {
				p.enteredBits[at] |= bit
			} else {
				p.approvedBits[at] |= bit
			}
		}
	}
	return p
}

// findViolation returns the first path that violates the invariant, or "" if none
// does. ok is false if the search exceeded maxProofNodes.
func (p *invariantProof) findViolation() (broken string, ok bool) {
	start := proofNode{state: p.graph.Initial, seen: p.enteredBits[p.graph.Initial]}
	p.predecessors[start] = proofStep{}
	for queue := []proofNode{start}; len(queue) > 0 && p.err == nil; queue = queue[1:] {
		at := queue[0]
		s := p.graph.states[at.state]
		for _, outcome := range p.outcomesAt(at, s) {
			if p.isViolated(at, outcome) {
				return p.describePath(at, outcome), true
			}
		}
		for _, e := range p.graph.From[at.state] {
			seen := at.seen
			if e.Outcome == "succeeded" {
				seen |= p.approvedBits[at.state]
			}
			if e.To == paths.End {
				if outcome := runOutcomeFor(e.Outcome); p.isViolated(proofNode{seen: seen}, outcome) {
					return p.describePath(at, "") + e.How() + " → end", true
				}
				continue
			}
			next := proofNode{state: e.To, seen: seen | p.enteredBits[e.To], cancelled: at.cancelled || e.Cancelled}
			if _, known := p.predecessors[next]; known {
				continue
			}
			if len(p.predecessors) >= maxProofNodes {
				return "", false
			}
			p.predecessors[next] = proofStep{edge: e, previous: at}
			queue = append(queue, next)
		}
	}
	return "", true
}

// outcomesAt returns the values that outcome() can have at a node: the run is still
// running, has ended in a final state, or is canceled there.
func (p *invariantProof) outcomesAt(at proofNode, s *State) []string {
	all := []string{""}
	if s.Final != "" && !at.cancelled {
		all = append(all, s.Final)
	}
	if at.cancelled || s.Final == "" && p.graph.workflow.Spec.OnCancel == "" {
		all = append(all, "cancelled")
	}
	return all
}

func runOutcomeFor(outcome string) string {
	if outcome == "timedOut" || outcome == "inconclusive" {
		return "failed"
	}
	return outcome
}

// isViolated evaluates the invariant. Results are cached by invariantInput.
func (p *invariantProof) isViolated(at proofNode, outcome string) bool {
	key := invariantInput{at.seen, outcome}
	if v, ok := p.results[key]; ok {
		return v
	}
	entered, approved := map[string]any{}, map[string]any{}
	for i, m := range p.historyFlags {
		if at.seen&(1<<i) == 0 {
			continue
		}
		if m.variable == enteredName {
			entered[m.name] = true
		} else {
			approved[m.name] = true
		}
	}
	labels := map[string]any{}
	for name, value := range p.graph.workflow.Metadata.Labels {
		labels[name] = value
	}
	v, err := p.never.Program.Eval(context.Background(), map[string]any{enteredName: entered, approvedName: approved, outcomeName: outcome, "labels": labels})
	if err != nil && p.err == nil {
		p.err = err
	}
	p.results[key] = v == true
	return v == true
}

// describePath formats the path that leads to a node.
func (p *invariantProof) describePath(at proofNode, outcome string) string {
	var way []*paths.Edge
	last := at.state
	for s := p.predecessors[at]; s.edge != nil; s = p.predecessors[at] {
		way = append(way, s.edge)
		at = s.previous
	}
	slices.Reverse(way)
	text := p.graph.Told(way, last)
	if outcome == "cancelled" && p.graph.states[last].Final == "" {
		text += " (run canceled)"
	}
	return text
}
