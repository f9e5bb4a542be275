package partition

import (
	"sync"
	"time"
)

// beats tracks the last heartbeat of each running attempt. It is not persisted, so
// after a restart every worker gets the full timeout again.
type beats struct {
	mu   sync.Mutex
	runs map[string]map[string]*beat // by run, by task
	task map[string]*beat
}

type beat struct {
	run, task, worker string
	limit             time.Duration
	seen              time.Time // time of the last heartbeat, including the monotonic clock reading
	line              string
	reporting         bool // whether the loss of the attempt is being recorded
}

func newBeats() *beats { return &beats{runs: map[string]map[string]*beat{}, task: map[string]*beat{}} }

// expect replaces the set of a run's attempts that must send heartbeats.
func (b *beats) expect(run string, held map[string]string, limit time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.runs[run]
	for id := range old {
		if _, still := held[id]; !still {
			delete(b.task, id)
		}
	}
	if len(held) == 0 {
		delete(b.runs, run)
		return
	}
	now := make(map[string]*beat, len(held))
	for id, worker := range held {
		if x := old[id]; x != nil && x.worker == worker {
			now[id] = x
			continue
		}
		now[id] = &beat{run: run, task: id, worker: worker, limit: limit, seen: time.Now()}
		b.task[id] = now[id]
	}
	b.runs[run] = now
}

// seen notes a heartbeat from the worker that holds the attempt.
func (b *beats) seen(task, worker, line string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if x := b.task[task]; x != nil && x.worker == worker {
		x.seen = time.Now()
		if line != "" {
			x.line = line
		}
	}
}

func (b *beats) progress(task string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if x := b.task[task]; x != nil {
		return x.line
	}
	return ""
}

// lost returns the attempts that have been silent for longer than their limit. Each is
// returned only once, unless retryLoss is called for it.
func (b *beats) lost() []beat {
	b.mu.Lock()
	defer b.mu.Unlock()
	var out []beat
	for _, x := range b.task {
		if !x.reporting && time.Since(x.seen) > x.limit {
			x.reporting = true
			out = append(out, *x)
		}
	}
	return out
}

// retryLoss lets lost return an attempt again after its loss could not be recorded, if
// the worker stays silent.
func (b *beats) retryLoss(lost beat) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if x := b.task[lost.task]; x != nil {
		x.reporting = false
	}
}

// extendDeadlines extends every heartbeat deadline by gap.
func (b *beats) extendDeadlines(gap time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, x := range b.task {
		x.seen = x.seen.Add(gap)
	}
}
