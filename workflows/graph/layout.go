package graph

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

// The layout is layered. Each state is one rank below its lowest predecessor,
// ignoring loops, so a run moves down the page. An edge to the next rank runs in the
// gap between the two ranks. Any other edge leaves through the gap below its source,
// follows a vertical lane past the ranks in between, and enters through the gap
// above its target. All edges to one state share a line, called a net. If a state
// has many predecessors, the distant ones get a stub that names it instead of a
// line.

// Sizes of the drawing, in pixels.
const (
	nameCharWidth   = 7.6
	detailCharWidth = 6.1  // width of a character in detail lines and edge labels
	lineHeight      = 15.0 // height of a detail line
	nameHeight      = 18.0
	padX            = 14.0
	padY            = 9.0
	nodeGap         = 40.0 // space between two states of a rank
	laneGap         = 16.0
	trackGap        = 12.0
	edgeLabelHeight = 18.0 // reserved below a state that has a labeled edge
	minRankGap      = 26.0
	margin          = 20.0
	durationGap     = 8.0 // space between a box and its duration label
)

type box struct {
	rank              int
	x, y, w, h        float64 // x is the center, y is the top
	leftPad, rightPad float64 // space for labels outside the box
}

// port is the point on the bottom of a box where an edge starts.
type port struct {
	edge  *edge
	x     float64
	width float64 // distance to the next port, which leaves space for the label
}

// net is the set of edges that share a target state.
type net struct {
	to       int
	down, up *lane // lanes for edges from higher ranks and for back edges
}

type layout struct {
	chart       *chart
	lines       []*edge // edges that are drawn as lines
	boxes       []box
	out         [][]*edge // outgoing lines by node, in transition order
	in          [][]*edge
	stubs       [][]*edge // stub edges by node
	ranks       [][]int   // nodes by rank, from left to right
	ports       [][]*port
	nets        []*net
	netByTarget map[int]*net   // nets, by target node
	tracks      map[[2]int]int // gap and target → track, from the top
	trackCounts []int          // number of tracks in each gap; gap r is above rank r
	gapTops     []float64
	height      float64
	left        float64 // horizontal extent of the drawing
	right       float64
}

func newLayout(c *chart) *layout {
	n := len(c.nodes)
	l := &layout{chart: c, boxes: make([]box, n), out: make([][]*edge, n), in: make([][]*edge, n), stubs: make([][]*edge, n), ports: make([][]*port, n),
		netByTarget: map[int]*net{}, tracks: map[[2]int]int{}}
	for _, e := range c.edges {
		l.out[e.from], l.in[e.to] = append(l.out[e.from], e), append(l.in[e.to], e)
	}
	l.assignRanks()
	l.chooseStubs()
	l.orderRanks()
	l.measureBoxes()
	l.assignX()
	l.routeNets()
	l.assignTracks()
	l.assignY()
	return l
}

// assignRanks sets each node's rank to the length of the longest path to it,
// ignoring loops. A state without predecessors goes just above its highest target.
func (l *layout) assignRanks() {
	back, order := l.backEdges()
	for _, i := range order {
		for _, e := range l.out[i] {
			if !back[e] {
				l.boxes[e.to].rank = max(l.boxes[e.to].rank, l.boxes[i].rank+1)
			}
		}
	}
	for i := range l.boxes {
		lowest := math.MaxInt
		for _, e := range l.out[i] {
			lowest = min(lowest, l.boxes[e.to].rank-1)
		}
		if i != l.chart.initial && len(l.in[i]) == 0 && lowest > 0 && lowest < math.MaxInt {
			l.boxes[i].rank = lowest
		}
	}
	for i := range l.boxes {
		for len(l.ranks) <= l.boxes[i].rank {
			l.ranks = append(l.ranks, nil)
		}
	}
}

// backEdges returns the edges that close a loop, searching from the initial node,
// and a topological order of the nodes without those edges.
func (l *layout) backEdges() (back map[*edge]bool, order []int) {
	back = map[*edge]bool{}
	state := make([]int, len(l.boxes)) // 1: in progress, 2: done
	var walk func(int)
	walk = func(i int) {
		state[i] = 1
		for _, e := range l.out[i] {
			switch state[e.to] {
			case 0:
				walk(e.to)
			case 1:
				back[e] = true
			}
		}
		state[i] = 2
		order = append(order, i)
	}
	if l.chart.initial >= 0 {
		walk(l.chart.initial)
	}
	for i := range l.boxes {
		if state[i] == 0 {
			walk(i)
		}
	}
	slices.Reverse(order)
	return back, order
}

// chooseStubs decides which edges are drawn as lines and which as stubs, labels that
// name the target. If a state has three or more predecessors, edges from distant
// ranks become stubs, except for success edges to non-final states and edges that
// the run took.
func (l *layout) chooseStubs() {
	from := make([]map[int]bool, len(l.boxes))
	for _, e := range l.chart.edges {
		if from[e.to] == nil {
			from[e.to] = map[int]bool{}
		}
		from[e.to][e.from] = true
	}
	named := map[[2]int]*edge{}
	for _, e := range l.chart.edges {
		far := len(from[e.to]) >= 3 && !l.isToNextRank(e) && e.from != e.to
		if !far || e.taken || e.kind == edgeSuccess && l.chart.nodes[e.to].final == "" {
			l.lines = append(l.lines, e)
			continue
		}
		if s := named[[2]int{e.from, e.to}]; s != nil {
			s.label += ", " + e.label
			continue
		}
		s := *e
		s.stub = true
		named[[2]int{e.from, e.to}] = &s
		l.stubs[e.from] = append(l.stubs[e.from], &s)
	}
	clear(l.out)
	clear(l.in)
	for _, e := range l.lines {
		l.out[e.from], l.in[e.to] = append(l.out[e.from], e), append(l.in[e.to], e)
	}
}

// orderRanks orders the nodes within each rank to reduce crossings. It starts in
// depth-first order, then sweeps down and up by barycenter.
func (l *layout) orderRanks() {
	seen := make([]bool, len(l.boxes))
	var walk func(int)
	walk = func(i int) {
		if seen[i] {
			return
		}
		seen[i] = true
		l.ranks[l.boxes[i].rank] = append(l.ranks[l.boxes[i].rank], i)
		for _, e := range l.out[i] {
			walk(e.to)
		}
	}
	if l.chart.initial >= 0 {
		walk(l.chart.initial)
	}
	for i := range l.boxes {
		walk(i)
	}
	best, least := l.copyRanks(), l.countCrossings()
	for round := range 8 {
		l.sortByBarycenter(round%2 == 0)
		if n := l.countCrossings(); n < least {
			best, least = l.copyRanks(), n
		}
	}
	l.ranks = best
}

func (l *layout) copyRanks() [][]int {
	out := make([][]int, len(l.ranks))
	for i, r := range l.ranks {
		out[i] = slices.Clone(r)
	}
	return out
}

// isToNextRank reports whether an edge is a line to the next rank.
func (l *layout) isToNextRank(e *edge) bool {
	return !e.stub && l.boxes[e.to].rank == l.boxes[e.from].rank+1
}

// sortByBarycenter sorts each rank by the mean position of its nodes' neighbors in
// the previous rank. A node without neighbors keeps its position.
func (l *layout) sortByBarycenter(down bool) {
	place := l.positionsInRank()
	for k := range l.ranks {
		r := k
		if !down {
			r = len(l.ranks) - 1 - k
		}
		at := map[int]float64{}
		for i, n := range l.ranks[r] {
			sum, count := 0.0, 0
			for _, other := range l.adjacentNeighbors(n, down) {
				sum, count = sum+place[other], count+1
			}
			at[n] = float64(i)
			if count > 0 {
				at[n] = sum / float64(count)
			}
		}
		slices.SortStableFunc(l.ranks[r], func(a, b int) int { return cmp.Compare(at[a], at[b]) })
		for i, n := range l.ranks[r] {
			place[n] = float64(i)
		}
	}
}

// adjacentNeighbors returns the nodes in the rank above (or below) that are
// connected to n.
func (l *layout) adjacentNeighbors(n int, above bool) (nodes []int) {
	if above {
		for _, e := range l.in[n] {
			if l.isToNextRank(e) {
				nodes = append(nodes, e.from)
			}
		}
		return nodes
	}
	for _, e := range l.out[n] {
		if l.isToNextRank(e) {
			nodes = append(nodes, e.to)
		}
	}
	return nodes
}

// positionsInRank returns the index of each node within its rank.
func (l *layout) positionsInRank() []float64 {
	place := make([]float64, len(l.boxes))
	for _, r := range l.ranks {
		for i, n := range r {
			place[n] = float64(i)
		}
	}
	return place
}

// countCrossings counts the edge crossings between adjacent ranks.
func (l *layout) countCrossings() (n int) {
	place := l.positionsInRank()
	for _, r := range l.ranks {
		var short []*edge
		for _, i := range r {
			for _, e := range l.out[i] {
				if l.isToNextRank(e) {
					short = append(short, e)
				}
			}
		}
		for i, a := range short {
			for _, b := range short[i+1:] {
				if (place[a.from]-place[b.from])*(place[a.to]-place[b.to]) < 0 {
					n++
				}
			}
		}
	}
	return n
}

// measureBoxes sets the size of each box and the padding for its labels.
func (l *layout) measureBoxes() {
	for i, n := range l.chart.nodes {
		b := &l.boxes[i]
		b.w = textWidth(sanitizeLabel(n.name, nameWidth), nameCharWidth)
		lines := l.boxLines(i)
		for _, d := range lines {
			b.w = max(b.w, textWidth(d, detailCharWidth))
		}
		b.h = nameHeight + 2*padY + lineHeight*float64(len(lines))
		half, labels := l.createPorts(i)
		b.w = max(b.w+2*padX, 2*half, 72)
		b.rightPad = max(labels-b.w/2, 0)
		if n.duration != "" {
			b.leftPad = textWidth(n.duration, detailCharWidth) + 2*durationGap
		}
	}
}

// createPorts creates the ports of node i and returns the half-width that they need.
// Back edges leave left of the center and all others to the right. The last label
// may overhang the box; labels is how far the labels extend from the center.
func (l *layout) createPorts(i int) (half, labels float64) {
	left, right, last := padX, padX, 0.0
	add := func(e *edge) {
		p := &port{edge: e, width: 22}
		if text, to := e.caption(l.chart); text+to != "" {
			p.width = textWidth(text+to, detailCharWidth) + 16
		}
		l.ports[i] = append(l.ports[i], p)
		if !e.stub && l.boxes[e.to].rank <= l.boxes[i].rank {
			left += p.width
		} else {
			right, last = right+p.width, p.width
		}
	}
	for _, e := range l.out[i] {
		add(e)
	}
	for _, e := range l.stubs[i] {
		add(e)
	}
	return max(left, right-last), right - padX
}

// boxLines returns the lines shown below the name in a node's box.
func (l *layout) boxLines(i int) (lines []string) {
	n := l.chart.nodes[i]
	for _, d := range n.detail {
		if n.kind != "final" || d != n.final {
			lines = append(lines, sanitizeLabel(d, detailWidth))
		}
	}
	if n.final != "" && n.final != n.name {
		lines = append([]string{n.final}, lines...)
	}
	if i == l.chart.onCancel {
		lines = append(lines, "entered on cancel")
	}
	if n.current {
		lines = append(lines, "current state")
	}
	return lines
}

// textWidth estimates the width of s generously, so that a slightly wider font still
// fits.
func textWidth(s string, char float64) float64 {
	w := 0.0
	for _, r := range s {
		switch {
		case r == 'i' || r == 'l' || r == '.' || r == ',' || r == '\'' || r == '|' || r == ':' || r == ' ':
			w += 0.62 * char
		case strings.ContainsRune("mw&=<>@+", r) || r == 'M' || r == 'W' || r == '→' || r == '%' || r == '×' || r >= 'A' && r <= 'Z':
			w += 1.3 * char
		case r > 0x2E80: // characters of wide scripts, such as CJK
			w += 2 * char
		default:
			w += char
		}
	}
	return w
}

// assignX places each node near the center of its neighbors, favoring success edges,
// without overlaps.
func (l *layout) assignX() {
	for _, r := range l.ranks {
		for i, n := range r {
			if i > 0 {
				l.boxes[n].x = l.boxes[r[i-1]].x + l.minCenterDistance(r[i-1], n)
			}
		}
	}
	rounds := 12
	if len(l.boxes) < 300 {
		rounds = 100
	}
	for round := range rounds {
		for k := range l.ranks {
			r := k
			if round%2 == 1 {
				r = len(l.ranks) - 1 - k
			}
			l.packRank(l.ranks[r])
		}
	}
}

// minCenterDistance returns the minimum distance between the centers of two adjacent
// nodes. A label below the left node may overhang a shorter right node.
func (l *layout) minCenterDistance(left, right int) float64 {
	a, b := l.boxes[left], l.boxes[right]
	gap := nodeGap
	if b.h >= a.h || len(l.ports[right]) > 0 {
		gap = max(gap, a.rightPad+10)
	}
	return (a.w+b.w)/2 + gap + b.leftPad
}

// packRank moves the nodes of a rank as close to their preferred positions as their
// widths allow. It minimizes the squared error by pooling neighbors that would
// overlap.
func (l *layout) packRank(rank []int) {
	type block struct {
		sum, weight float64 // weighted sum of the preferred positions, each minus its offset
		nodes       int
	}
	var blocks []block
	offset := make([]float64, len(rank))
	for i, n := range rank {
		if i > 0 {
			offset[i] = offset[i-1] + l.minCenterDistance(rank[i-1], n)
		}
		want, weight := l.preferredX(n)
		blocks = append(blocks, block{(want - offset[i]) * weight, weight, 1})
		for len(blocks) > 1 {
			a, b := blocks[len(blocks)-2], blocks[len(blocks)-1]
			if a.sum/a.weight <= b.sum/b.weight {
				break
			}
			blocks = append(blocks[:len(blocks)-2], block{a.sum + b.sum, a.weight + b.weight, a.nodes + b.nodes})
		}
	}
	i := 0
	for _, b := range blocks {
		for range b.nodes {
			l.boxes[rank[i]].x = b.sum/b.weight + offset[i]
			i++
		}
	}
}

// preferredX returns the ideal position of a node and the weight of that preference.
func (l *layout) preferredX(n int) (x, weight float64) {
	sum := 0.0
	for _, e := range slices.Concat(l.in[n], l.out[n]) {
		if !l.isToNextRank(e) {
			continue
		}
		w := 1.0
		if e.kind == edgeSuccess {
			w = 6
		}
		other := e.from
		if other == n {
			other = e.to
		}
		sum, weight = sum+w*l.boxes[other].x, weight+w
	}
	if weight == 0 {
		return l.boxes[n].x, 0.2
	}
	return sum / weight, weight
}
