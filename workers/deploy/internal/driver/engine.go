package driver

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Engine identifies the engine that a driver works for. The environments and fences of
// different installations are independent, even on the same target. The zero value has
// not been greeted yet.
type Engine struct {
	mu      sync.Mutex
	info    events.ServerInfo
	greeted chan struct{} // closed by the first Greet
}

func (e *Engine) greetedChan() chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.greeted == nil {
		e.greeted = make(chan struct{})
	}
	return e.greeted
}

// Greet records the engine's server info.
func (e *Engine) Greet(info events.ServerInfo) {
	known := e.greetedChan()
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.info.Installation == "" && info.Installation != "" {
		close(known)
	}
	e.info = info
}

// Info returns the latest server info.
func (e *Engine) Info() events.ServerInfo {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.info
}

// greetTimeout is how long a deployment waits for the engine's response to a hello.
const greetTimeout = 30 * time.Second

// Await waits until the engine has identified itself and returns its server info.
func (e *Engine) Await(ctx context.Context) (events.ServerInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()
	select {
	case <-e.greetedChan():
		return e.Info(), nil
	case <-ctx.Done():
		return events.ServerInfo{}, errors.New("the engine did not identify its installation")
	}
}
