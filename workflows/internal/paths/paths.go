// Package paths analyzes the paths through a state graph: reachability, facts that
// depend on earlier states, and unbounded loops. States are identified by index, so
// it does not depend on the definition types.
package paths

import (
	"slices"
	"strings"
)

// End is the target of an edge that ends the run.
const End = -1

// Edge is a transition out of a state.
type Edge struct {
	From, To  int
	Outcome   string // outcome of the source state; "" for events and cancellation
	Arm       int    // index of the transition; meaningful only if Outcome is set
	Event     string // type of the event that triggers the edge
	Cancelled bool   // the edge leads to onCancel
}

// How returns the reason for the edge as a suffix, such as " (failed)", or "" for
// success.
func (e *Edge) How() string {
	switch {
	case e.Cancelled:
		return " (run canceled)"
	case e.Event != "":
		return " (on " + e.Event + ")"
	case e.Outcome == "succeeded":
		return ""
	}
	return " (" + e.Outcome + ")"
}

// Graph is the transition graph of a workflow.
type Graph struct {
	Names   []string
	Initial int
	From    [][]*Edge // outgoing edges by state, in evaluation order
}

// Search does a breadth-first search along the edges for which may returns true. It
// returns the edge by which each state is first reached.
func (g *Graph) Search(from int, may func(*Edge) bool) (by []*Edge) {
	by = make([]*Edge, len(g.From))
	for queue := []int{from}; len(queue) > 0; queue = queue[1:] {
		for _, e := range g.From[queue[0]] {
			if e.To != End && by[e.To] == nil && may(e) {
				by[e.To] = e
				queue = append(queue, e.To)
			}
		}
	}
	return by
}

// Leads reports whether there is a path from one state to another.
func (g *Graph) Leads(from, to int) bool {
	return g.Search(from, func(*Edge) bool { return true })[to] != nil
}

// Told formats a path for messages: "build → verify (failed) → approve".
func (g *Graph) Told(way []*Edge, to int) string {
	var words []string
	for _, e := range way {
		words = append(words, g.Names[e.From]+e.How())
	}
	if to != End {
		words = append(words, g.Names[to])
	}
	if len(words) > 12 {
		words = slices.Concat(words[:4], []string{"…"}, words[len(words)-7:])
	}
	return strings.Join(words, " → ")
}

// Fact is a property that changes as a run moves between states, such as "build has
// outputs". It returns the value after edge e, given the value before.
type Fact func(e *Edge, was bool) bool

// Spread records whether a fact can be true, and whether it can be false, on entry
// to each state.
type Spread struct{ arrivals []arrival } // two per state: fact false, fact true

// arrival records how the search reached a state. The initial arrival has no edge.
type arrival struct {
	seen       bool
	edge       *Edge
	factBefore bool
}

func (sp *Spread) arrivalAt(state int, holds bool) *arrival {
	if holds {
		return &sp.arrivals[2*state+1]
	}
	return &sp.arrivals[2*state]
}

// Follow propagates a fact, initially false, along all paths.
func (g *Graph) Follow(fact Fact) *Spread {
	sp := &Spread{make([]arrival, 2*len(g.From))}
	type situation struct {
		state int
		holds bool
	}
	sp.arrivalAt(g.Initial, false).seen = true
	for queue := []situation{{g.Initial, false}}; len(queue) > 0; queue = queue[1:] {
		here := queue[0]
		for _, e := range g.From[here.state] {
			if e.To == End {
				continue
			}
			holds := fact(e, here.holds)
			if next := sp.arrivalAt(e.To, holds); !next.seen {
				*next = arrival{true, e, here.holds}
				queue = append(queue, situation{e.To, holds})
			}
		}
	}
	return sp
}

// May reports whether the fact can have the given value on entry to a state.
func (sp *Spread) May(state int, holds bool) bool { return sp.arrivalAt(state, holds).seen }

// Way returns a shortest path on which the fact has the given value on entry to a
// state.
func (sp *Spread) Way(state int, holds bool) (way []*Edge) {
	for at := sp.arrivalAt(state, holds); at.edge != nil; at = sp.arrivalAt(at.edge.From, at.factBefore) {
		way = append(way, at.edge)
	}
	slices.Reverse(way)
	return way
}
