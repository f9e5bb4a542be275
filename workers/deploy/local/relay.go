package local

import (
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// portServer serves one port of a router.
type portServer struct {
	*http.Server
	router   *router
	listener net.Listener
	stopped  chan struct{} // closed when it no longer accepts connections
	open     atomic.Int64  // connections, except for upgraded ones
	relay    atomic.Pointer[relay]
}

// serveLocked serves requests from l, and returns its port.
func (r *router) serveLocked(l net.Listener) int {
	port := l.Addr().(*net.TCPAddr).Port
	p := &portServer{router: r, listener: l, stopped: make(chan struct{})}
	p.Server = &http.Server{Handler: p, ConnState: p.countConnection, ReadHeaderTimeout: 30 * time.Second, IdleTimeout: 2 * time.Minute,
		ErrorLog: slog.NewLogLogger(r.log.Handler(), slog.LevelDebug), DisableGeneralOptionsHandler: true, Protocols: new(http.Protocols)}
	p.Protocols.SetHTTP1(true)
	p.Protocols.SetUnencryptedHTTP2(true)
	r.servers[port] = p
	go func() {
		defer close(p.stopped)
		if err := p.Serve(l); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			r.log.Error("router stopped listening", "port", port, "error", err)
		}
	}()
	return port
}

// serveInherited serves the listeners of a predecessor.
func (r *router) serveInherited(listeners []net.Listener) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range listeners {
		r.serveLocked(l)
	}
}

func (r *router) portServers() []*portServer {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.servers))
}

func (p *portServer) countConnection(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		p.open.Add(1)
	case http.StateClosed, http.StateHijacked:
		p.open.Add(-1)
	}
}

func (p *portServer) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	relay := p.relay.Load()
	if relay == nil {
		p.router.ServeHTTP(w, req)
		return
	}
	p.open.Add(1) // an upgraded connection lasts as long as its request
	defer p.open.Add(-1)
	client, _, _ := net.SplitHostPort(req.RemoteAddr)
	relay.routerFor(client).ServeHTTP(w, req)
}

// hasConnections reports whether any client is connected after startRelay. A connection
// that was upgraded before that ends with its instance.
func (r *router) hasConnections() bool {
	return slices.ContainsFunc(r.portServers(), func(p *portServer) bool { return p.open.Load() > 0 })
}

// startRelay stops accepting connections, and relays further requests on the open ones.
func (p *portServer) startRelay(log *slog.Logger) {
	p.listener.Close()
	<-p.stopped
	p.relay.Store(&relay{log: log, address: p.listener.Addr().String(), routers: map[string]*router{}})
}

// relay passes requests on unchanged to the successor, which now accepts connections on
// the same port. Closing an idle connection instead would fail a request that the client
// is sending at that moment.
//
// An HTTP/1 client is told to reconnect after its next response. An HTTP/2 client is not,
// because GOAWAY rejects the requests that cross it and not every client retries them.
type relay struct {
	log     *slog.Logger
	address string

	mu      sync.Mutex
	routers map[string]*router // by the client's IP address
}

// routerFor returns a router whose only backend is the successor. It connects from the
// client's own loopback address, so that the successor applies trustedProxies to that.
func (r *relay) routerFor(client string) *router {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.routers[client]; known != nil {
		return known
	}
	const successor deploy.Group = "successor"
	via := newRouter(r.log, loopbackHost)
	b := via.add(successor, r.address, "")
	via.setWeights(map[deploy.Group]int{successor: 100})
	from := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(client)}}
	b.http1.DialContext, b.http2.DialContext = from.DialContext, from.DialContext
	proxy := via.newReverseProxy()
	proxy.Rewrite = func(pr *httputil.ProxyRequest) {
		via.rewrite(pr)
		copyHeaders(pr.Out.Header, pr.In.Header, "Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto")
	}
	proxy.ModifyResponse = func(resp *http.Response) error {
		original := resp.Header.Clone()
		err := via.modifyResponse(resp)
		copyHeaders(resp.Header, original, HeaderVersion)
		if p := proxyRequestOf(resp.Request); !p.isHTTP2 && resp.StatusCode != http.StatusSwitchingProtocols {
			p.Header().Set("Connection", "close")
		}
		return err
	}
	via.handler = proxy
	r.routers[client] = via
	return via
}

// copyHeaders makes the named headers of to equal to those of from.
func copyHeaders(to, from http.Header, names ...string) {
	for _, name := range names {
		delete(to, name)
		if values, ok := from[name]; ok {
			to[name] = values
		}
	}
}
