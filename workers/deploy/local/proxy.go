package local

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// idleConnTimeout is how long an idle connection to an instance is kept. It is
	// shorter than the timeouts of common servers, so that a request rarely uses a
	// connection that the instance is closing.
	idleConnTimeout = 3 * time.Second
	// expectContinueTimeout is how long an instance has to accept or reject a request
	// with "Expect: 100-continue" before the body is sent anyway.
	expectContinueTimeout = time.Second
	// flushDelay is how long part of a response of known length may wait for the rest, so
	// that a small response takes one write. Other responses are flushed immediately.
	flushDelay = 5 * time.Millisecond

	statusClientClosedRequest = 499
)

func newTransport() *http.Transport {
	return &http.Transport{DialContext: (&net.Dialer{Timeout: 5 * time.Second}).DialContext, MaxIdleConnsPerHost: 256,
		IdleConnTimeout: idleConnTimeout, ExpectContinueTimeout: expectContinueTimeout, DisableCompression: true}
}

func (r *router) newReverseProxy() *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite:        r.rewrite,
		Transport:      r,
		FlushInterval:  flushDelay,
		BufferPool:     &bufferPool{},
		ErrorLog:       slog.NewLogLogger(r.log.Handler(), slog.LevelWarn),
		ErrorHandler:   r.handleProxyError,
		ModifyResponse: r.modifyResponse,
	}
}

// bufferPool recycles the buffers that response bodies are copied through.
type bufferPool struct{ pool sync.Pool }

type copyBuffer = [32 << 10]byte

func (p *bufferPool) Get() []byte {
	if b, ok := p.pool.Get().(*copyBuffer); ok {
		return b[:]
	}
	return new(copyBuffer)[:]
}

func (p *bufferPool) Put(b []byte) { p.pool.Put((*copyBuffer)(b)) }

// proxyRequest is the state of one request in flight, and the writer of its response.
// It is in flight at the backend of each of its tries.
type proxyRequest struct {
	http.ResponseWriter
	body    requestBody
	request *http.Request
	tries   [2]backendTry
	tried   int
	began   time.Time
	isProbe bool // the router itself sent it
	isHTTP2 bool
	isEmpty bool // the response has neither a body nor trailers
}

type proxyRequestKey struct{}

func proxyRequestOf(req *http.Request) *proxyRequest {
	return req.Context().Value(proxyRequestKey{}).(*proxyRequest)
}

func (p *proxyRequest) currentTry() *backendTry { return &p.tries[p.tried-1] }

// Unwrap lets http.ResponseController reach the connection.
func (p *proxyRequest) Unwrap() http.ResponseWriter { return p.ResponseWriter }

// FlushError flushes the response unless it is empty. gRPC sends an error as headers
// that end the stream, and a flush would separate the two.
func (p *proxyRequest) FlushError() error {
	if p.isEmpty {
		return nil
	}
	return http.NewResponseController(p.ResponseWriter).Flush()
}

// requestBody tracks how much of a request body has been read. It stays open until the
// first read, so that the request can be retried if no connection is made.
type requestBody struct {
	io.Reader
	stream io.Closer // the HTTP/2 body; the server closes an HTTP/1 body itself

	started, complete, failed, closed atomic.Bool
}

func (b *requestBody) Read(p []byte) (int, error) {
	if b.started.Store(true); b.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := b.Reader.Read(p)
	if err == io.EOF {
		b.complete.Store(true)
	} else if err != nil && !b.closed.Load() {
		b.failed.Store(true)
	}
	return n, err
}

// Close interrupts a read from an HTTP/2 client. The transport waits for that read
// when the instance ends a stream before the client does.
func (b *requestBody) Close() error {
	if b.stream == nil {
		return nil
	}
	if b.closed.Store(true); b.started.Load() {
		return b.stream.Close()
	}
	return nil
}

// ServeHTTP proxies one request to an instance.
func (r *router) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	p := &proxyRequest{ResponseWriter: w, began: time.Now(), isHTTP2: req.ProtoMajor == 2}
	p.isProbe, req = r.detectProbe(req)
	p.request = req
	finished := false
	defer func() {
		// ReverseProxy panics if an instance aborts in the middle of a response.
		aborted := !finished && !p.clientIsGone(req)
		if aborted {
			r.countFailure(p)
		}
		for i := range p.tried {
			r.release(&p.tries[i])
		}
		if aborted {
			_ = p.FlushError() // pass on what it sent; the connection is aborted next
		}
	}()
	if !p.isProbe {
		r.total.Add(1)
	}
	if !r.acquire(p) {
		r.countFailure(p)
		w.Header().Set("Retry-After", "1")
		http.Error(w, "no instance is available", http.StatusServiceUnavailable)
		finished = true
		return
	}
	if req.ContentLength != 0 {
		// Otherwise the server discards the rest of the body when the response starts.
		_ = http.NewResponseController(w).EnableFullDuplex() // both protocols support it
	}
	r.handler.ServeHTTP(p, req.WithContext(context.WithValue(req.Context(), proxyRequestKey{}, p)))
	finished = true
}

// clientIsGone reports whether the client disconnected or sent a broken body. Neither
// is the fault of the instance.
func (p *proxyRequest) clientIsGone(req *http.Request) bool {
	return req.Context().Err() != nil || p.body.failed.Load()
}

// countFailure counts a request that no instance responded to. It runs before the
// client sees the failure.
func (r *router) countFailure(p *proxyRequest) {
	if p.isProbe {
		return
	}
	r.failed.Add(1)
	if p.tried == 0 {
		return
	}
	if t := p.currentTry(); t.succeeded {
		r.record(t, tryAborted)
	} else {
		r.record(t, tryFailed)
	}
}

// rewrite restores what ReverseProxy changes in a request, and adds the forwarding
// headers.
func (r *router) rewrite(pr *httputil.ProxyRequest) {
	in, out := pr.In, pr.Out
	out.URL.Scheme, out.URL.RawQuery = "http", in.URL.RawQuery
	// An opaque path is sent byte for byte. One that starts with "//" would become a host.
	if path, _, _ := strings.Cut(in.RequestURI, "?"); strings.HasPrefix(path, "/") && !strings.HasPrefix(path, "//") {
		out.URL.Opaque = path
	}
	out.Trailer = in.Trailer // its values arrive after the body
	if out.Body != nil {
		p := proxyRequestOf(in)
		p.body.Reader, out.Body = out.Body, &p.body
		if p.isHTTP2 {
			p.body.stream = in.Body
		}
	}
	proxies := r.rules.Load().proxies
	if proxyRequestOf(in).isProbe { // its forwarding headers come from healthHeaders
		proxies = newProxyTrust(nil)
	}
	proxies.setForwardedHeaders(out.Header, in)
}

// RoundTrip sends the request to its backend. If that fails and a retry is safe, it
// tries one other backend.
func (r *router) RoundTrip(req *http.Request) (*http.Response, error) {
	p := proxyRequestOf(req)
	resp, err := p.send(req)
	if err == nil || p.clientIsGone(req) || !safeToRetry(req, err) {
		return resp, err
	}
	if !r.acquire(p) {
		return nil, err
	}
	r.record(&p.tries[0], tryFailed) // the user does not notice, but it counts for that version
	p.body.closed.Store(false)
	retry := req.WithContext(req.Context()) // a copy: the transport may still be reading the first try
	retry.URL = new(*req.URL)
	return p.send(retry)
}

func (p *proxyRequest) send(req *http.Request) (*http.Response, error) {
	b := p.currentTry().backend
	req.URL.Host = b.address
	if p.isHTTP2 {
		return b.http2.RoundTrip(req)
	}
	return b.http1.RoundTrip(req)
}

// safeToRetry reports whether req, which failed with err, can be sent again without
// taking effect twice: it was never delivered, or it has no side effects.
func safeToRetry(req *http.Request, err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return true
	}
	return (req.Method == http.MethodGet || req.Method == http.MethodHead) && req.Body == nil
}

func (r *router) modifyResponse(resp *http.Response) error {
	p := proxyRequestOf(resp.Request)
	t := p.currentTry()
	b := t.backend
	p.isEmpty = resp.ContentLength == 0 && len(resp.Trailer) == 0
	for _, name := range [...]string{"Content-Type", "Content-Length"} {
		if resp.Header[name] == nil {
			p.Header()[name] = nil // keeps the server from adding it
		}
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		p.closeIfBodyIsUnread()
	}
	resp.Header.Set(HeaderVersion, b.artifact)
	r.setStickyCookie(resp, b)
	if p.isProbe {
		return nil
	}
	if resp.StatusCode >= 500 {
		r.serverErrors.Add(1)
		r.record(t, tryFailed)
	} else {
		t.succeeded = r.record(t, trySucceeded)
	}
	return nil
}

// closeIfBodyIsUnread closes an HTTP/1 connection after a response that starts before
// the request has ended. The transport may still be reading the body when the handler
// returns, so the server cannot safely read another request.
func (p *proxyRequest) closeIfBodyIsUnread() {
	if !p.isHTTP2 && p.body.Reader != nil && !p.body.complete.Load() {
		p.Header().Set("Connection", "close")
	}
}

// handleProxyError responds to a request that no instance responded to.
func (r *router) handleProxyError(w http.ResponseWriter, req *http.Request, err error) {
	p := proxyRequestOf(req)
	p.closeIfBodyIsUnread()
	if p.clientIsGone(req) {
		r.countAbandoned(p.currentTry())
		w.WriteHeader(statusClientClosedRequest)
		return
	}
	r.countFailure(p)
	r.log.Warn("no response from instance", "method", req.Method, "path", req.URL.Path, "error", err)
	http.Error(w, "the instance did not respond", http.StatusBadGateway)
}

// tuneGarbageCollector trades a few megabytes for fewer collections, unless $GOGC is
// set. A supervisor's heap is so small that it would otherwise be collected every few
// hundred requests. It returns a function that restores the previous setting.
func tuneGarbageCollector() (restore func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	previous := debug.SetGCPercent(400)
	return func() { debug.SetGCPercent(previous) }
}
