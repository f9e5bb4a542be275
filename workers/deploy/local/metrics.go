package local

import (
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

const (
	slotDuration = time.Second
	slots        = 900 // 15 minutes

	maxStoppedDeployments = 10
)

// requestMetrics counts requests by deployment, in total and in recent time slots. A
// deployment is a group, so two releases of the same artifact are counted separately.
type requestMetrics struct {
	mu          sync.Mutex
	deployments []*deploymentMetrics // the oldest first
	weightsID   int                  // changes with the weights
	cursors     cursorStore[trafficPosition]
}

// deploymentMetrics is guarded by requestMetrics.mu.
type deploymentMetrics struct {
	group                  deploy.Group
	artifact, run, attempt string
	stopped                bool

	total   requestCounts
	slots   []*slot // the oldest first; none for a time without requests
	repeats repeatFilter

	inheritedWaits waitRate // from before a handover
}

type slot struct {
	number int64 // slots since the Unix epoch
	requestCounts
}

// trafficPosition is where a sample ended.
type trafficPosition struct {
	weightsID int
	totals    map[deploy.Group]requestCounts
}

// register records which release a group runs.
func (f *requestMetrics) register(g deploy.Group, r deploy.Release) {
	d := f.ofGroup(g, r.Artifact)
	f.mu.Lock()
	defer f.mu.Unlock()
	d.run, d.attempt = r.Run, r.Attempt
}

// ofGroup returns the metrics of a group, and adds them if necessary.
func (f *requestMetrics) ofGroup(g deploy.Group, artifact string) *deploymentMetrics {
	f.mu.Lock()
	defer f.mu.Unlock()
	d := f.ofGroupLocked(g)
	if d == nil {
		d = &deploymentMetrics{group: g, artifact: artifact}
		f.deployments = append(f.deployments, d)
	}
	return d
}

func (f *requestMetrics) ofGroupLocked(g deploy.Group) *deploymentMetrics {
	if i := slices.IndexFunc(f.deployments, func(d *deploymentMetrics) bool { return d.group == g }); i >= 0 {
		return f.deployments[i]
	}
	return nil
}

// markStopped records that a group has stopped, and discards old stopped groups.
func (f *requestMetrics) markStopped(g deploy.Group) {
	f.mu.Lock()
	defer f.mu.Unlock()
	stopped, expired := 0, slotNumber(time.Now())-slots
	for i, d := range slices.Backward(f.deployments) {
		if d.group == g {
			d.stopped, d.repeats = true, nil
		} else if d.stopped {
			d.dropSlotsBefore(expired)
			if stopped++; stopped >= maxStoppedDeployments {
				f.deployments = slices.Delete(f.deployments, i, i+1)
			}
		}
	}
}

// findLocked returns the newest deployment of an artifact, or nil. A run that is not
// empty must match too.
func (f *requestMetrics) findLocked(artifact, run string) *deploymentMetrics {
	for _, d := range slices.Backward(f.deployments) {
		if d.artifact == artifact && (run == "" || d.run == run) {
			return d
		}
	}
	return nil
}

// attemptOf returns the attempt that started the deployment of an artifact by a run.
func (f *requestMetrics) attemptOf(artifact, run string) (attempt string, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if d := f.findLocked(artifact, run); d != nil {
		return d.attempt, true
	}
	return "", false
}

// restartComparison discards the counts for statistical analysis, because counts under
// different weights are not comparable. It returns the new weightsID.
func (f *requestMetrics) restartComparison() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.weightsID++
	for _, d := range f.deployments {
		d.total.compared, d.repeats = tallyWithLatency{}, nil
		for _, s := range d.slots {
			s.compared = tallyWithLatency{}
		}
	}
	return f.weightsID
}

func slotNumber(t time.Time) int64 { return t.UnixNano() / int64(slotDuration) }

// record counts the result of a try.
func (f *requestMetrics) record(t *backendTry, result tryResult) {
	now := time.Now()
	took := now.Sub(t.began)
	bucket, d := bucketOf(took), t.backend.metrics
	f.mu.Lock()
	defer f.mu.Unlock()
	isCompared := t.route != routeDirect && t.weightsID == f.weightsID && !d.repeats.isRepeat(t, result)
	d.total.record(result, took, bucket, isCompared)
	d.slotAt(slotNumber(now)).record(result, took, bucket, isCompared)
}

func (d *deploymentMetrics) slotAt(number int64) *slot {
	if n := len(d.slots); n == 0 || d.slots[n-1].number < number {
		d.dropSlotsBefore(number - slots)
		d.slots = append(d.slots, &slot{number: number})
	}
	return d.slots[len(d.slots)-1]
}

func (d *deploymentMetrics) dropSlotsBefore(number int64) {
	d.slots = slices.DeleteFunc(d.slots, func(s *slot) bool { return s.number < number })
}

// since returns the counts from the start of a slot until now.
func (d *deploymentMetrics) since(number int64) (sum requestCounts) {
	for _, s := range d.slots {
		if s.number >= number {
			sum.add(&s.requestCounts, 1)
		}
	}
	return sum
}

// usualWaitsLocked returns how often the version before d kept requests waiting.
func (f *requestMetrics) usualWaitsLocked(d *deploymentMetrics) waitRate {
	var before *deploymentMetrics
	for _, other := range f.deployments {
		// Prefer a running version to a stopped one, and then the one that served last.
		if other != d && other.total.all.requests+other.inheritedWaits.requests > 0 && (before == nil || before.stopped && (!other.stopped || other.lastSlot() >= before.lastSlot())) {
			before = other
		}
	}
	if before == nil {
		return waitRate{}
	}
	return before.usualWaits()
}

func (d *deploymentMetrics) usualWaits() waitRate {
	lastMinute := d.since(d.lastSlot() - int64(time.Minute/slotDuration))
	return d.inheritedWaits.max(d.total.waitRate()).max(lastMinute.waitRate())
}

// waitsOf returns how often a group has kept requests waiting.
func (f *requestMetrics) waitsOf(g deploy.Group) waitRate {
	f.mu.Lock()
	defer f.mu.Unlock()
	if d := f.ofGroupLocked(g); d != nil {
		return d.usualWaits()
	}
	return waitRate{}
}

func (d *deploymentMetrics) lastSlot() int64 {
	if len(d.slots) == 0 {
		return 0
	}
	return d.slots[len(d.slots)-1].number
}

// hangsOf returns how many requests to a group have hung, and how often the version
// before it kept requests waiting.
func (f *requestMetrics) hangsOf(g deploy.Group) (hung int64, usual waitRate) {
	f.mu.Lock()
	defer f.mu.Unlock()
	d := f.ofGroupLocked(g)
	if d == nil {
		return 0, usual
	}
	return d.total.hung, f.usualWaitsLocked(d)
}

// total returns the numbers of requests and errors of an artifact's newest deployment.
func (f *requestMetrics) total(artifact string) (requests, errors int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	d := f.findLocked(artifact, "")
	if d == nil {
		return 0, 0
	}
	t := d.total.traffic(f.usualWaitsLocked(d).isExceededBy(d.total.hung, d.total.all.requests))
	return t.Requests, t.Errors
}

// sample compares a deployment with all others since a cursor. If the cursor is empty or
// from another supervisor, it covers the last window.
func (f *requestMetrics) sample(artifact, run, cursor string, window time.Duration) (deploy.Seen, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	wanted := f.findLocked(artifact, run)
	if wanted == nil && run != "" {
		return deploy.Seen{}, unknownDeploymentError(artifact, run)
	}
	start, from, resumed := f.cursors.resume(cursor)
	if !resumed {
		from = windowStart(now, window)
	}
	end := trafficPosition{f.weightsID, map[deploy.Group]requestCounts{}}
	var is, others requestCounts
	for _, d := range f.deployments {
		end.totals[d.group] = d.total
		counts := d.total
		if before := start.totals[d.group]; resumed {
			if start.weightsID != f.weightsID {
				before.compared = tallyWithLatency{}
			}
			counts.add(&before, -1)
		} else {
			counts = d.since(slotNumber(from))
		}
		if d == wanted {
			is = counts
		} else {
			others.add(&counts, 1)
		}
	}
	hangsAreErrors := f.usualWaitsLocked(wanted).max(others.waitRate()).isExceededBy(is.hung, is.all.requests)
	return deploy.Seen{Window: deploy.Span(now.Sub(from)), New: is.traffic(hangsAreErrors), Old: others.traffic(hangsAreErrors),
		Cursor:     f.cursors.save(cursor, now, end),
		Comparison: &deploy.Comparison{Bounds: bucketBounds(), New: is.compared.export(), Old: others.compared.export()}}, nil
}

// windowStart returns the start of the slot at which a first sample begins. It rounds
// toward now, so that the sample does not reach into the previous step, unless that
// would leave too little of a short window.
func windowStart(now time.Time, window time.Duration) time.Time {
	from := now.Add(-min(max(window, slotDuration), slots*slotDuration)).Truncate(slotDuration)
	if window >= 5*slotDuration {
		from = from.Add(slotDuration)
	}
	return from
}
