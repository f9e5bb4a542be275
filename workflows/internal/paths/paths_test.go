package paths

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// TestComponents_MatchesBruteForce checks that two nodes share a component exactly
// when each reaches the other.
func TestComponents_MatchesBruteForce(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		to := make([][]int, 1+r.IntN(9))
		for range r.IntN(20) {
			from := r.IntN(len(to))
			to[from] = append(to[from], r.IntN(len(to)))
		}
		part := make([]int, len(to))
		for i, nodes := range Components(to) {
			for _, v := range nodes {
				part[v] = i
			}
		}
		for a := range to {
			for b := range to {
				if together := a == b || reaches(to, a, b) && reaches(to, b, a); together != (part[a] == part[b]) {
					t.Fatalf("%v: %d and %d", to, a, b)
				}
				if slices.Contains(to[a], b) && part[b] > part[a] {
					t.Fatalf("%v: the component of %d comes before that of %d, which it leads to", to, a, b)
				}
			}
		}
	}
}

func reaches(to [][]int, from, node int) bool {
	seen := map[int]bool{}
	var visit func(int) bool
	visit = func(v int) bool {
		for _, w := range to[v] {
			if w == node {
				return true
			}
			if !seen[w] {
				seen[w] = true
				if visit(w) {
					return true
				}
			}
		}
		return false
	}
	return visit(from)
}

// TestFollow_MatchesRandomWalks compares Follow with the facts observed on long
// random walks.
func TestFollow_MatchesRandomWalks(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 300 {
		f := randomGraph(r)
		may := make([][2][]bool, len(f.Names)) // indexed by source state, fact value and current state
		for i := range may {
			may[i] = [2][]bool{make([]bool, len(f.Names)), make([]bool, len(f.Names))}
		}
		for range 200 {
			has := make([]bool, len(f.Names))
			at := f.Initial
			for range 40 {
				for i, h := range has {
					may[i][map[bool]int{false: 0, true: 1}[h]][at] = true
				}
				out := f.From[at]
				if len(out) == 0 {
					break
				}
				e := out[r.IntN(len(out))]
				if has[at] = e.Outcome == "succeeded"; e.To == End {
					break
				}
				at = e.To
			}
		}
		for i := range f.Names {
			sp := f.Follow(func(e *Edge, was bool) bool {
				if e.From == i {
					return e.Outcome == "succeeded"
				}
				return was
			})
			for at := range f.Names {
				for value := range 2 {
					if may[i][value][at] && !sp.May(at, value == 1) {
						t.Fatalf("s%d has outputs (%d) at s%d on some path, which is not seen", i, value, at)
					}
					if sp.May(at, value == 1) {
						checkPath(t, f, i, at, value, sp.Way(at, value == 1))
					}
				}
			}
		}
	}
}

// checkPath verifies that a path is connected and ends in the expected state with
// the expected fact.
func checkPath(t *testing.T, f *Graph, state, at, value int, way []*Edge) {
	t.Helper()
	here, has := f.Initial, false
	for _, e := range way {
		if e.From != here {
			t.Fatalf("the way leaves s%d where it is at s%d", e.From, here)
		}
		if here == state {
			has = e.Outcome == "succeeded"
		}
		here = e.To
	}
	if here != at || has != (value == 1) {
		t.Fatalf("the way leads to s%d (%v), want s%d (%d)", here, has, at, value)
	}
}

func randomGraph(r *rand.Rand) *Graph {
	n := 2 + r.IntN(5)
	f := &Graph{From: make([][]*Edge, n)}
	for i := range n {
		f.Names = append(f.Names, string(rune('a'+i)))
		for range 1 + r.IntN(3) {
			f.From[i] = append(f.From[i], &Edge{From: i, To: r.IntN(n+1) - 1, Outcome: []string{"succeeded", "failed"}[r.IntN(2)]})
		}
	}
	return f
}

// TestLoops_NeverMissesUnboundedLoop compares Loops with an exhaustive search over
// the states and visit counts of small graphs.
func TestLoops_NeverMissesUnboundedLoop(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	bounded := 0
	for range 2000 {
		f := randomGraph(r)
		f.Names, f.From = f.Names[:min(len(f.Names), 4)], f.From[:min(len(f.Names), 4)]
		bound := map[*Edge][]int{}
		for _, out := range f.From {
			for _, e := range out {
				if e.To >= len(f.Names) {
					e.To = End
				}
				if e.To != End {
					bound[e] = nil
					for s := range f.Names {
						if r.IntN(4) == 0 {
							bound[e] = append(bound[e], s)
						}
					}
				}
			}
		}
		if len(f.Loops(maps.Clone(bound)).Parts()) > 0 {
			continue // Loops is conservative and may report a loop that is actually bounded
		}
		bounded++
		if hasInfinitePath(f, bound) {
			t.Fatalf("%v is taken for bounded, with %v", f.From, bound)
		}
	}
	if bounded < 200 {
		t.Errorf("only %d were bounded", bounded)
	}
}

// hasInfinitePath reports whether a path can continue forever if each edge is
// disabled once one of its states has three visits.
func hasInfinitePath(f *Graph, bound map[*Edge][]int) bool {
	type here struct {
		state  int
		visits [4]int
	}
	const open, done = 1, 2
	seen := map[here]int{}
	var visit func(here) bool
	visit = func(at here) bool {
		switch seen[at] {
		case open:
			return true
		case done:
			return false
		}
		seen[at] = open
		for _, e := range f.From[at.state] {
			if e.To == End || slices.ContainsFunc(bound[e], func(s int) bool { return at.visits[s] >= 3 }) {
				continue
			}
			next := here{e.To, at.visits}
			next.visits[e.To] = min(next.visits[e.To]+1, 3)
			if visit(next) {
				return true
			}
		}
		seen[at] = done
		return false
	}
	start := here{state: f.Initial}
	start.visits[f.Initial] = 1
	return visit(start)
}

// TestLoops_CountsEdgesTowardLimit checks that the work limit counts edges, because
// a graph can have far more edges than states.
func TestLoops_CountsEdgesTowardLimit(t *testing.T) {
	const states, each = 10, 50
	g := &Graph{From: make([][]*Edge, states+1)} // a ring, plus one isolated state
	l := &Loops{graph: g, boundingStates: map[*Edge][]int{}}
	for from := range states {
		for range each {
			e := &Edge{From: from, To: (from + 1) % states}
			g.From[from], l.boundingStates[e] = append(g.From[from], e), nil
		}
	}
	if !l.hasCycleAvoiding(g.From[0][0], states) {
		t.Error("the ring is not gone round")
	}
	if want := (states - 1) * each; l.steps != want {
		t.Errorf("%d steps are counted, want %d", l.steps, want)
	}
}
