package sample

import (
	"math"
	"slices"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// period is the range (from, to] of scrape times that a sample covers, in Unix
// milliseconds. Each increase belongs to the period of the scrape that saw it.
type period struct{ from, to, interval int64 }

// newPeriod returns the longest period that is a whole number of scrape intervals, so
// that every target contributes the same length of time. It may be empty.
func newPeriod(from, now, interval int64) period {
	p := period{from, from, interval}
	if interval > 0 {
		p.to += max(0, now-p.lag()-from) / interval * interval
	}
	return p
}

// lag is how long a period must be over: one interval for the scrape after it, and one
// for that scrape to finish.
func (p period) lag() int64 { return p.interval + max(p.interval, minLag) }

// eventCounters holds the increases of a version's counters.
type eventCounters struct {
	all []increase
	// parts has the bad events or, for a histogram, each cumulative bucket but +Inf.
	parts       [][]increase
	isHistogram bool
}

// eventCounts has the number of all events, followed by the number of bad events or, for
// a histogram, of those above each bound. It never ascends.
type eventCounts []float64

func (e eventCounters) between(from, to int64) eventCounts {
	sum := func(list []increase) (n float64) {
		for _, inc := range list {
			if inc.at > from && inc.at <= to {
				n += inc.amount
			}
		}
		return n
	}
	counts := eventCounts{sum(e.all)}
	for _, part := range e.parts {
		n := sum(part)
		if e.isHistogram {
			n = counts[0] - n
		}
		counts = append(counts, n)
	}
	return counts.normalize()
}

// normalize rounds the counts and restores their order, which a scrape can break by
// reading one counter before an event and another after it.
func (c eventCounts) normalize() eventCounts {
	floor := 0.0
	for i := range slices.Backward(c) {
		floor = max(floor, math.Round(c[i]))
		c[i] = floor
	}
	return c
}

func (c eventCounts) export() deploy.Counts {
	out := deploy.Counts{Total: int64(c[0]), Bad: int64(c[1])}
	for i, n := range c {
		if i+1 < len(c) {
			n -= c[i+1]
		}
		out.Buckets = append(out.Buckets, int64(n))
	}
	return out
}

// earliestStart returns when the first event of a period may have happened. After failed
// scrapes, that is more than one interval before the period.
func (e eventCounters) earliestStart(p period) int64 {
	start := p.from - p.interval
	for _, inc := range e.all {
		if inc.at > p.from && inc.at <= p.to {
			start = min(start, inc.since)
		}
	}
	return start
}

// baseline returns the old version's counts for the period. The versions are scraped at
// different offsets, so the new version's counts can include part of a shared outage that
// the old version's scrapes place just outside the period. If the old version was clearly
// worse in such a neighboring interval than in its best one, the excess is added.
func (p period) baseline(old eventCounters, newStart int64) (counts eventCounts, raised bool) {
	counts = old.between(p.from, p.to)
	if counts[0] == 0 {
		return counts, false
	}
	neighbors := []eventCounts{old.between(newStart, p.from), old.between(p.to, p.to+p.interval)}
	intervals := slices.Clone(neighbors)
	const maxParts = 8 // finer parts of a long period would only add noise
	step := ((p.to-p.from)/p.interval + maxParts - 1) / maxParts * p.interval
	for at := p.from; at < p.to; at += step {
		intervals = append(intervals, old.between(at, min(at+step, p.to)))
	}
	for i := 1; i < len(counts); i++ {
		var best eventCounts
		for _, c := range intervals {
			if c[0] > 0 && (best == nil || c[i]*best[0] < best[i]*c[0] || c[i] == 0 && c[0] > best[0]) {
				best = c
			}
		}
		for _, c := range neighbors {
			if isClearlyWorse(c[i], c[0], best[i], best[0]) && counts[i] < counts[0] {
				counts[i], raised = min(counts[0], counts[i]+c[i]-c[0]*best[i]/best[0]), true
			}
		}
	}
	return counts.normalize(), raised
}

// isClearlyWorse reports whether bad of total exceeds otherBad of otherTotal by more than
// 2.25 standard deviations. The limit is low because a false alarm only makes one sample
// slightly more lenient.
func isClearlyWorse(bad, total, otherBad, otherTotal float64) bool {
	if total == 0 {
		return false
	}
	pooled := (bad + otherBad) / (total + otherTotal)
	return bad/total-otherBad/otherTotal > 2.25*math.Sqrt(pooled*(1-pooled)*(1/total+1/otherTotal))
}
