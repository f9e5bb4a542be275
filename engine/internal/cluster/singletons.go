package cluster

import (
	"context"
	"sync"
)

// Work runs singletons: named jobs that only one engine runs at a time.
type Work struct {
	Do    map[string]func(ctx context.Context) // the jobs by name; each runs until ctx ends
	In    context.Context                      // parent context; context.Background when nil
	Ready <-chan struct{}                      // jobs wait until it is closed; nil means no wait

	mu      sync.Mutex
	running map[string]func() // for each running job, a function that stops it and waits for it to return
}

// Start implements Callbacks.
func (w *Work) Start(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do := w.Do[name]
	if do == nil || w.running[name] != nil {
		return
	}
	if w.running == nil {
		w.running = map[string]func(){}
	}
	in := w.In
	if in == nil {
		in = context.Background()
	}
	ctx, cancel := context.WithCancel(in)
	ended := make(chan struct{})
	w.running[name] = func() {
		cancel()
		<-ended
	}
	go func() {
		defer close(ended)
		if w.Ready != nil {
			select {
			case <-w.Ready:
			case <-ctx.Done():
				return
			}
		}
		do(ctx)
	}()
}

// Stop implements Callbacks.
func (w *Work) Stop(name string) {
	w.mu.Lock()
	end := w.running[name]
	w.mu.Unlock()
	if end == nil {
		return
	}
	end()
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.running, name)
}

// StopAll stops all running singletons.
func (w *Work) StopAll() {
	for name := range w.Do {
		w.Stop(name)
	}
}
