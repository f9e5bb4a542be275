package partition

import "github.com/penstock-cd/penstock/engine/run"

// noteQueued notes which tasks of a run wait for a worker.
func (p *partition) noteQueued(run string, waits []run.Wait) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(waits) > 0 {
		p.queued[run] = waits
	} else {
		delete(p.queued, run)
	}
}

// InDoubt returns a channel that is signaled when messages of queued tasks may be
// missing from their stream: partitions were taken or resumed, or a clock was wrong.
// Whatever stopped a partition, such as a power failure, may also have lost tasks.
func (o *Owner) InDoubt() <-chan struct{} { return o.recheckTasks }

func (o *Owner) requestTaskRecheck() {
	select {
	case o.recheckTasks <- struct{}{}:
	default:
	}
}

// Queued returns the runs in held partitions that have tasks waiting for a worker.
func (o *Owner) Queued() (runs []string) {
	for p := range o.held {
		p.mu.Lock()
		for run := range p.queued {
			runs = append(runs, run)
		}
		p.mu.Unlock()
	}
	return runs
}

// Waits returns the tasks in held partitions that are waiting for a worker.
func (o *Owner) Waits() (all []run.Wait) {
	for p := range o.held {
		p.mu.Lock()
		for _, waits := range p.queued {
			all = append(all, waits...)
		}
		p.mu.Unlock()
	}
	return all
}
