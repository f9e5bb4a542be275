package local

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// HeaderVersion is set on every response from a release. Its value is the artifact.
const HeaderVersion = "X-Penstock-Version"

// headerVerify marks the router's own probes, which are not counted.
const headerVerify = "X-Penstock-Verify"

// Requests counts the requests that the router has handled since it started.
type Requests struct {
	Total  int64 `json:"total"`
	Failed int64 `json:"failed"` // rejected by the router or cut off, because no instance responded
	Errors int64 `json:"errors"` // 5xx responses from instances
}

// router is an environment's reverse proxy. It distributes requests among the groups'
// backends by weight and counts those in flight. If a connection fails, it retries the
// request once on another backend, provided that is safe.
//
// Choosing a backend and counting the request there is one step under mu. So once
// setWeights has returned, inFlight sees every request to a backend with weight 0.
type router struct {
	log         *slog.Logger
	host        string // the address that it listens on
	verifyToken string // secret value of headerVerify
	handler     http.Handler

	total, failed, serverErrors atomic.Int64

	metrics requestMetrics
	rules   atomic.Pointer[routingRules]

	mu        sync.Mutex
	backends  []*backend
	weights   map[deploy.Group]int
	draw      groupDraw
	weightsID int         // as in requestMetrics
	tries     *backendTry // a list of those in flight
	outcomes  map[deploy.Group]*outcomes
	turn      int                 // round robin among the backends of a group
	idle      chan struct{}       // closed and replaced when a backend has become idle
	servers   map[int]*portServer // by port
}

// backend is the router's view of one instance. It is guarded by router.mu.
type backend struct {
	id           string // for the cookie of sticky sessions
	group        deploy.Group
	address      string // host:port
	artifact     string
	outcomes     *outcomes          // shared by the backends of its group
	metrics      *deploymentMetrics // likewise
	http1, http2 *http.Transport    // a request is sent in the protocol that the client used
	inFlight     int
	up           bool
}

func newRouter(log *slog.Logger, host string) *router {
	r := &router{log: log, host: host, verifyToken: rand.Text(), outcomes: map[deploy.Group]*outcomes{},
		idle: make(chan struct{}), servers: map[int]*portServer{}}
	r.handler = r.newReverseProxy()
	r.setRules(deploy.Settings{}, "")
	return r
}

// open listens on a port, or on a free one when it is 0.
func (r *router) open(port int) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.servers[port] != nil {
		return port, nil
	}
	l, err := listen(r.host, port)
	if err != nil {
		return 0, fmt.Errorf("router: %w", err)
	}
	return r.serveLocked(l), nil
}

// closePort closes a port. Requests in flight may finish until ctx is done.
func (r *router) closePort(ctx context.Context, port int) error {
	r.mu.Lock()
	srv := r.servers[port]
	delete(r.servers, port)
	r.mu.Unlock()
	if srv == nil {
		return nil
	}
	if err := srv.Shutdown(ctx); err != nil {
		return srv.Close()
	}
	return nil
}

func (r *router) ports() []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	var ports []int
	for p := range r.servers {
		ports = append(ports, p)
	}
	return ports
}

// add registers an instance, which gets traffic according to its group's weight.
func (r *router) add(g deploy.Group, address, artifact string) *backend {
	b := &backend{id: rand.Text()[:12], group: g, address: address, artifact: artifact, up: true, http1: newTransport(), http2: newTransport()}
	b.http2.Protocols = new(http.Protocols)
	b.http2.Protocols.SetUnencryptedHTTP2(true)
	r.mu.Lock()
	defer r.mu.Unlock()
	b.outcomes, b.metrics = r.outcomesLocked(g), r.metrics.ofGroup(g, artifact)
	r.backends = append(slices.Clone(r.backends), b)
	return b
}

// setUp sets whether a registered instance gets new requests.
func (r *router) setUp(b *backend, up bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.up = up
}

// retire stops sending requests to an instance, waits up to limit for those in flight,
// and removes it.
func (r *router) retire(ctx context.Context, b *backend, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		r.mu.Lock()
		b.up = false
		n, changed := b.inFlight, r.idle
		r.mu.Unlock()
		if n == 0 || ctx.Err() != nil {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	r.remove(b)
}

// remove unregisters an instance without interrupting its requests.
func (r *router) remove(b *backend) {
	r.mu.Lock()
	b.up = false
	r.backends = slices.DeleteFunc(slices.Clone(r.backends), func(x *backend) bool { return x == b })
	r.mu.Unlock()
	b.http1.CloseIdleConnections()
	b.http2.CloseIdleConnections()
}

func (r *router) setWeights(w map[deploy.Group]int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !maps.Equal(r.weights, w) {
		r.weightsID = r.metrics.restartComparison()
	}
	r.weights, r.draw = w, newGroupDraw(w)
}

// acquire chooses a backend that p has not tried, and counts the request as in flight
// there. It reports whether there is one.
func (r *router) acquire(p *proxyRequest) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	isRetry, rules := p.tried > 0, r.rules.Load()
	usable := func(b *backend) bool { return b.up && !(isRetry && b == p.tries[0].backend) }
	serving := func(b *backend) bool { return usable(b) && r.weights[b.group] > 0 }
	chosen, by := rules.choose(p.request, r.backends, serving, usable)
	if by == routeWeighted {
		if group, ok := r.draw.next(r.backends, usable); ok {
			chosen = r.leastBusy(func(b *backend) bool { return usable(b) && b.group == group })
		}
	}
	if chosen == nil {
		return false
	}
	if isRetry {
		by = routeDirect
	}
	chosen.inFlight++
	t := &p.tries[p.tried]
	p.tried++
	t.backend, t.began, t.route, t.weightsID, t.request, t.rules = chosen, p.began, by, r.weightsID, p.request, rules
	if p.request.ContentLength != 0 {
		t.upload = &p.body
	}
	if p.isProbe {
		t.counted.Store(true)
	}
	r.linkLocked(t)
	return true
}

// leastBusy chooses round robin among the backends with the fewest requests in flight.
func (r *router) leastBusy(usable func(*backend) bool) *backend {
	var free []*backend
	for _, b := range r.backends {
		switch {
		case !usable(b):
		case len(free) == 0 || b.inFlight < free[0].inFlight:
			free = append(free[:0], b)
		case b.inFlight == free[0].inFlight:
			free = append(free, b)
		}
	}
	if len(free) == 0 {
		return nil
	}
	r.turn++
	return free[r.turn%len(free)]
}

func (r *router) release(t *backendTry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unlinkLocked(t)
	if t.backend.inFlight--; t.backend.inFlight == 0 {
		close(r.idle)
		r.idle = make(chan struct{})
	}
}

// inFlight returns the number of requests in flight to g, and a channel that is closed
// when that number may have dropped.
func (r *router) inFlight(g deploy.Group) (n int, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.backends {
		if b.group == g {
			n += b.inFlight
		}
	}
	return n, r.idle
}

// drain waits until g has nothing in flight.
func (r *router) drain(ctx context.Context, g deploy.Group, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		n, changed := r.inFlight(g)
		if n == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("%s: %d requests were still in flight after draining for %s", g, n, limit)
		}
	}
}

// check requests the health path through the router, and expects a healthy response
// from group g, which runs release.
func (r *router) check(ctx context.Context, port int, g deploy.Group, release deploy.Release) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	req, err := newHealthRequest(ctx, loopback(port), release.Settings)
	if err != nil {
		return err
	}
	req.Header.Set(headerVerify, r.verifyToken+string(g))
	resp, err := plainClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if got := resp.Header.Get(HeaderVersion); got != release.Artifact {
		return fmt.Errorf("GET %s through the router was served by %q, expected %s", release.Settings.Health, got, release.Artifact)
	}
	return checkHealthResponse(resp, release.Settings)
}

// plainClient opens a new connection for each request and does not follow redirects.
var plainClient = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true, Proxy: nil},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func (r *router) counts() Requests {
	return Requests{Total: r.total.Load(), Failed: r.failed.Load(), Errors: r.serverErrors.Load()}
}

const loopbackHost = "127.0.0.1"

func loopback(port int) string { return net.JoinHostPort(loopbackHost, strconv.Itoa(port)) }
