package graph

import (
	"cmp"
	"math"
	"slices"
)

// lane is a vertical line that carries the edges to one state past intermediate
// ranks.
type lane struct {
	x           float64
	first, last int   // gap indexes; gap r is above rank r
	from        []int // source nodes of the edges that use the lane
}

// addEdge adds an edge to the lane and returns the lane. It creates the lane if n is
// nil.
func (n *lane) addEdge(from, first, last int, side float64) *lane {
	if n == nil {
		n = &lane{first: first, last: last, x: side}
	}
	n.first, n.last, n.from = min(n.first, first), max(n.last, last), append(n.from, from)
	return n
}

// routeNets builds the nets and positions their ports and lanes. Port order depends
// on the lanes, and lane positions depend on the port labels, so it makes two
// passes.
func (l *layout) routeNets() {
	for _, e := range l.lines {
		t := l.netByTarget[e.to]
		if t == nil {
			t = &net{to: e.to}
			l.netByTarget[e.to] = t
			l.nets = append(l.nets, t)
		}
		switch from, to := l.boxes[e.from].rank, l.boxes[e.to].rank; {
		case to > from+1:
			t.down = t.down.addEdge(e.from, from+1, to, math.Inf(1))
		case to <= from:
			t.up = t.up.addEdge(e.from, to, from+1, math.Inf(-1))
		}
	}
	for range 2 {
		for i, ports := range l.ports {
			if len(ports) > 0 {
				l.placePorts(i, ports)
			}
		}
		l.placeLanes()
	}
}

// headingX returns the x coordinate that an edge heads for in the gap below its
// source.
func (l *layout) headingX(e *edge) float64 {
	switch from, to := l.boxes[e.from].rank, l.boxes[e.to].rank; {
	case e.stub:
		return math.Inf(1)
	case to > from+1:
		return l.netByTarget[e.to].down.x
	case to <= from:
		return l.netByTarget[e.to].up.x
	}
	return l.boxes[e.to].x
}

// placePorts positions the ports of a node along its bottom so that their lines do
// not cross. The edge that goes straight down is aligned with its target or
// centered. Each label is to the right of its line.
func (l *layout) placePorts(i int, ports []*port) {
	slices.SortStableFunc(ports, func(a, b *port) int { return cmp.Compare(l.headingX(a.edge), l.headingX(b.edge)) })
	straight := 0
	for k, p := range ports {
		short, before := l.isToNextRank(p.edge), l.isToNextRank(ports[straight].edge)
		if short && (!before || p.edge.kind < ports[straight].edge.kind) {
			straight = k
		}
	}
	at := make([]float64, len(ports)) // offsets from the first port
	for k := 1; k < len(ports); k++ {
		at[k] = at[k-1] + ports[k-1].width
	}
	b := l.boxes[i]
	left, right := b.x-b.w/2+padX, b.x+b.w/2-padX
	all := at[len(at)-1]
	if all > right-left { // compress the ports to fit, because the box was sized assuming that the widest label is last
		for k := range at {
			at[k] *= (right - left) / all
		}
		all = right - left
	}
	want := b.x - all/2
	if e := ports[straight].edge; l.isToNextRank(e) {
		want = min(max(l.boxes[e.to].x, left), right) - at[straight]
	}
	first := max(min(want, right-all), left)
	for k, p := range ports {
		p.x = first + at[k]
	}
}

// obstacle is an area, including its margin, that lanes must avoid. Gap r is level
// 2r, and rank r below it is level 2r+1.
type obstacle struct {
	from, to    float64
	first, last int // the range of levels that the obstacle covers
}

// placeLanes positions each lane for the shortest detour around the obstacles.
// Shorter lanes are placed first.
func (l *layout) placeLanes() {
	var walls []obstacle
	for i, b := range l.boxes {
		right := b.x + b.w/2
		for _, p := range l.ports[i] {
			if text, to := p.edge.caption(l.chart); text+to != "" {
				right = max(right, p.x+p.width-laneGap/2)
			}
		}
		walls = append(walls, obstacle{b.x - b.w/2 - b.leftPad - laneGap*0.75, right + laneGap*0.75, 2*b.rank + 1, 2*b.rank + 1})
	}
	byPlace := func(a, b obstacle) int { return cmp.Compare(a.from, b.from) }
	slices.SortFunc(walls, byPlace)
	type job struct {
		*lane
		to float64
	}
	var jobs []job
	for _, t := range l.nets {
		for _, n := range []*lane{t.down, t.up} {
			if n != nil {
				jobs = append(jobs, job{n, l.boxes[t.to].x})
			}
		}
	}
	slices.SortStableFunc(jobs, func(a, b job) int { return cmp.Compare(a.last-a.first, b.last-b.first) })
	for _, n := range jobs {
		from := 0.0
		for _, i := range n.from {
			from += l.boxes[i].x / float64(len(n.from))
		}
		n.x = findFreeX(walls, 2*n.first, 2*n.last, from, n.to)
		taken := obstacle{n.x - laneGap*0.75, n.x + laneGap*0.75, 2 * n.first, 2 * n.last}
		at, _ := slices.BinarySearchFunc(walls, taken, byPlace)
		walls = slices.Insert(walls, at, taken)
	}
}

// findFreeX returns the position between the sorted obstacles that minimizes the
// horizontal distance traveled from one x to another.
func findFreeX(obstacles []obstacle, first, last int, from, to float64) (best float64) {
	least := math.Inf(1)
	try := func(left, right float64) {
		if left > right {
			return
		}
		for _, want := range []float64{to, from} {
			x := min(max(want, left), right)
			if way := math.Abs(x-from) + math.Abs(x-to); way < least-0.5 {
				best, least = x, way
			}
		}
	}
	reached := math.Inf(-1)
	for _, w := range obstacles {
		if w.first <= last && first <= w.last {
			try(reached, w.from)
			reached = max(reached, w.to)
		}
	}
	try(reached, math.Inf(1))
	return best
}

// gapSegment is the part of a net within one gap: a horizontal line on one track,
// with pins above (source ports and incoming lanes) and below (the target and
// outgoing lanes).
type gapSegment struct {
	net       *net
	pinsAbove []float64
	pinsBelow []float64
	from, to  float64 // extent of the horizontal line
}

// gapSegments returns the segments in the gap above rank g.
func (l *layout) gapSegments(g int) (all []*gapSegment) {
	found := map[int]*gapSegment{}
	at := func(to int) *gapSegment {
		if found[to] == nil {
			found[to] = &gapSegment{net: l.netByTarget[to], from: math.Inf(1), to: math.Inf(-1)}
			all = append(all, found[to])
		}
		return found[to]
	}
	if g > 0 {
		for _, n := range l.ranks[g-1] {
			for _, p := range l.ports[n] {
				if !p.edge.stub {
					s := at(p.edge.to)
					s.pinsAbove = append(s.pinsAbove, p.x)
				}
			}
		}
	}
	if g < len(l.ranks) {
		for _, n := range l.ranks[g] {
			if l.netByTarget[n] != nil {
				s := at(n)
				s.pinsBelow = append(s.pinsBelow, l.boxes[n].x)
			}
		}
	}
	for _, s := range all {
		for _, n := range []*lane{s.net.down, s.net.up} {
			if n == nil || g < n.first || g > n.last {
				continue
			}
			if g > n.first {
				s.pinsAbove = append(s.pinsAbove, n.x)
			}
			if g < n.last {
				s.pinsBelow = append(s.pinsBelow, n.x)
			}
		}
		for _, x := range slices.Concat(s.pinsAbove, s.pinsBelow) {
			s.extendTo(x)
		}
	}
	return all
}

func (s *gapSegment) extendTo(x float64) { s.from, s.to = min(s.from, x), max(s.to, x) }

func (l *layout) portOf(e *edge) *port {
	for _, p := range l.ports[e.from] {
		if p.edge == e {
			return p
		}
	}
	return &port{edge: e, x: l.boxes[e.from].x} // unreachable: every edge has a port
}

// assignTracks stacks the horizontal lines of each gap so that few cross and none
// overlap.
func (l *layout) assignTracks() {
	l.trackCounts = make([]int, len(l.ranks)+1)
	for g := range l.trackCounts {
		all := l.gapSegments(g)
		minimizeCrossings(all)
		level := make([]int, len(all))
		for i, s := range all {
			for j, o := range all[:i] {
				if s.from-4 <= o.to && o.from <= s.to+4 && level[i] <= level[j] {
					level[i] = level[j] + 1
				}
			}
			if s.to-s.from < 1 { // the segment goes straight down, so it needs no horizontal track
				level[i] = 0
				continue
			}
			l.tracks[[2]int{g, s.net.to}] = level[i]
			l.trackCounts[g] = max(l.trackCounts[g], level[i]+1)
		}
	}
}

// minimizeCrossings reorders the segments of a gap until no single move improves the
// result.
func minimizeCrossings(all []*gapSegment) {
	if len(all) > 40 { // with this many segments, reordering would not improve readability
		return
	}
	for range all {
		changed := false
		for i := range all {
			changed = moveToBestTrack(all, i) || changed
		}
		if !changed {
			return
		}
	}
}

// moveToBestTrack moves segment i to the position with the lowest cost and reports
// whether it moved.
func moveToBestTrack(all []*gapSegment, i int) bool {
	s := all[i]
	best, least := i, 0
	for step, sum := -1, 0; step >= -i; step-- { // try moving the segment up
		other := all[i+step]
		if sum += crossingCost(s, other) - crossingCost(other, s); sum < least {
			best, least = i+step, sum
		}
	}
	for step, sum := 1, 0; i+step < len(all); step++ { // try moving the segment down
		other := all[i+step]
		if sum += crossingCost(other, s) - crossingCost(s, other); sum < least {
			best, least = i+step, sum
		}
	}
	if least >= 0 {
		return false
	}
	copy(all[i:], all[i+1:])
	copy(all[best+1:], all[best:len(all)-1])
	all[best] = s
	return true
}

// crossingCost returns the cost of placing a above b: 1 for each crossing, and 20
// for each pair of overlapping vertical lines.
func crossingCost(a, b *gapSegment) (n int) {
	within := func(x float64, s *gapSegment) bool { return s.to-s.from >= 1 && x > s.from+1 && x < s.to-1 }
	for _, x := range b.pinsAbove { // count the vertical lines that cross a on their way down to b
		if within(x, a) {
			n++
		}
	}
	for _, x := range a.pinsBelow { // count the vertical lines that cross b on their way down from a
		if within(x, b) {
			n++
		}
	}
	for _, x := range b.pinsAbove {
		if slices.ContainsFunc(a.pinsBelow, func(y float64) bool { return math.Abs(x-y) < 5 }) {
			n += 20
		}
	}
	return n
}

// assignY sets the vertical position of each gap and rank.
func (l *layout) assignY() {
	y := margin
	if l.chart.initial >= 0 {
		y += 26
	}
	l.gapTops = make([]float64, len(l.trackCounts))
	for g := range l.trackCounts {
		l.gapTops[g] = y
		gap := 0.0
		if l.trackCounts[g] > 0 || g > 0 && g < len(l.ranks) {
			gap = minRankGap + trackGap*float64(max(l.trackCounts[g]-1, 0)) + l.labelSpace(g)
		}
		y += gap
		if g == len(l.ranks) {
			break
		}
		tallest := 0.0
		for _, n := range l.ranks[g] {
			l.boxes[n].y = y
			tallest = max(tallest, l.boxes[n].h)
		}
		y += tallest
	}
	l.height = y + margin
	l.computeBounds()
}

// computeBounds sets the horizontal extent of the drawing.
func (l *layout) computeBounds() {
	reach := func(left, right float64) { l.left, l.right = min(l.left, left), max(l.right, right) }
	l.left, l.right = math.Inf(1), math.Inf(-1)
	for i, b := range l.boxes {
		reach(b.x-b.w/2-b.leftPad, b.x+b.w/2)
		for _, p := range l.ports[i] {
			if text, to := p.edge.caption(l.chart); text+to != "" {
				reach(p.x, p.x+p.width-10)
			}
		}
	}
	for _, t := range l.nets {
		for _, n := range []*lane{t.down, t.up} {
			if n != nil {
				reach(n.x, n.x)
			}
		}
	}
}

// labelSpace returns the height that labels need at the top of gap g.
func (l *layout) labelSpace(g int) float64 {
	if g == 0 {
		return 0
	}
	for _, n := range l.ranks[g-1] {
		for _, p := range l.ports[n] {
			if p.edge.label != "" || p.edge.stub {
				return edgeLabelHeight
			}
		}
	}
	return 0
}

// trackY returns the y coordinate of a net's horizontal line in gap g.
func (l *layout) trackY(g, to int) float64 {
	return l.gapTops[g] + l.labelSpace(g) + 10 + trackGap*float64(l.tracks[[2]int{g, to}])
}

// routePoints returns the corners of an edge, from the bottom of its source to the
// top of its target.
func (l *layout) routePoints(e *edge) [][2]float64 {
	from, to := l.boxes[e.from], l.boxes[e.to]
	x, g, t := l.portOf(e).x, from.rank+1, l.netByTarget[e.to]
	points := [][2]float64{{x, from.y + from.h}}
	turn := func(x float64, g int) {
		y := l.trackY(g, e.to)
		points = append(points, [2]float64{points[len(points)-1][0], y}, [2]float64{x, y})
	}
	switch {
	case to.rank == g && math.Abs(x-to.x) < 1:
	case to.rank == g:
		turn(to.x, g)
	case to.rank > g:
		turn(t.down.x, g)
		turn(to.x, to.rank)
	default:
		turn(t.up.x, g)
		turn(to.x, to.rank)
	}
	return append(points, [2]float64{to.x, to.y})
}
