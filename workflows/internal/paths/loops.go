package paths

import "slices"

// Loops is the set of edges that a run can take indefinitely.
type Loops struct {
	graph          *Graph
	boundingStates map[*Edge][]int // by edge: the states whose visit counts eventually disable it
	steps          int
}

// Loops returns the edges in bound that can be taken indefinitely. bound maps each
// candidate edge to the states whose visit counts eventually disable it.
func (g *Graph) Loops(bound map[*Edge][]int) *Loops {
	l := &Loops{graph: g, boundingStates: bound}
	for l.removeBoundedEdges() {
	}
	return l
}

// maxLoopSteps limits the work of the loop search. Loops that are not proved bounded
// within the limit count as unbounded.
const maxLoopSteps = 20_000_000

func (l *Loops) contains(e *Edge) bool {
	_, ok := l.boundingStates[e]
	return ok
}

// Parts returns the groups of states that form cycles.
func (l *Loops) Parts() [][]int {
	to := make([][]int, len(l.graph.From))
	for i, out := range l.graph.From {
		for _, e := range out {
			if l.contains(e) {
				to[i] = append(to[i], e.To)
			}
		}
	}
	return slices.DeleteFunc(Components(to), func(part []int) bool {
		return len(part) == 1 && !slices.Contains(to[part[0]], part[0])
	})
}

// removeBoundedEdges removes each edge for which every cycle through it passes a
// state whose visit count disables it. It reports whether it removed any.
func (l *Loops) removeBoundedEdges() bool {
	cut := false
	part := make([]int, len(l.graph.From))
	for n, states := range l.Parts() {
		for _, i := range states {
			part[i] = n + 1
		}
	}
	for i, out := range l.graph.From {
		for _, e := range out {
			if !l.contains(e) {
				continue
			}
			if part[i] == 0 || part[i] != part[e.To] {
				delete(l.boundingStates, e) // the edge is not part of any cycle
				continue
			}
			if slices.ContainsFunc(l.boundingStates[e], func(by int) bool { return part[by] == part[i] && !l.hasCycleAvoiding(e, by) }) {
				delete(l.boundingStates, e)
				cut = true
			}
		}
	}
	return cut
}

// hasCycleAvoiding reports whether e is part of a cycle that does not pass the state
// without.
func (l *Loops) hasCycleAvoiding(e *Edge, without int) bool {
	if e.To == without || e.From == without {
		return false
	}
	if l.steps > maxLoopSteps {
		return true
	}
	seen := make([]bool, len(l.graph.From))
	seen[e.To] = true
	for queue := []int{e.To}; len(queue) > 0; queue = queue[1:] {
		if queue[0] == e.From {
			return true
		}
		l.steps += len(l.graph.From[queue[0]])
		for _, next := range l.graph.From[queue[0]] {
			if next.To != End && next.To != without && !seen[next.To] && l.contains(next) {
				seen[next.To] = true
				queue = append(queue, next.To)
			}
		}
	}
	return false
}

// Round returns the shortest cycle through start, which must be in one of the Parts.
func (l *Loops) Round(start int) []*Edge {
	by := l.graph.Search(start, l.contains)
	way := []*Edge{by[start]}
	for at := by[start].From; at != start; at = by[at].From {
		way = append(way, by[at])
	}
	slices.Reverse(way)
	return way
}

// Components returns the strongly connected components of a graph in reverse
// topological order, using Tarjan's algorithm.
func Components(to [][]int) (found [][]int) {
	order, low := make([]int, len(to)), make([]int, len(to)) // an order of 0 means that the node is unvisited
	open := make([]bool, len(to))
	var stack []int
	next := 0
	var visit func(v int)
	visit = func(v int) {
		next++
		order[v], low[v], open[v] = next, next, true
		stack = append(stack, v)
		for _, w := range to[v] {
			if order[w] == 0 {
				visit(w)
				low[v] = min(low[v], low[w])
			} else if open[w] {
				low[v] = min(low[v], order[w])
			}
		}
		if low[v] != order[v] {
			return
		}
		at := len(stack) // the component is v and everything above it on the stack
		for w := -1; w != v; {
			at--
			w = stack[at]
			open[w] = false
		}
		found, stack = append(found, slices.Clone(stack[at:])), stack[:at]
	}
	for v := range to {
		if order[v] == 0 {
			visit(v)
		}
	}
	return found
}
