package local

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/textproto"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/gorilla/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// routeTo returns a router that sends all traffic to address, and its own address.
func routeTo(t testing.TB, address string) (*router, string) {
	t.Helper()
	r, base := openRouter(t)
	r.add("g", address, "v1")
	r.setWeights(map[deploy.Group]int{"g": 1})
	return r, strings.TrimPrefix(base, "http://")
}

// startApp serves an application over HTTP/1 and unencrypted HTTP/2, and returns its
// address.
func startApp(t testing.TB, handler http.HandlerFunc) string {
	t.Helper()
	s := httptest.NewUnstartedServer(handler)
	s.Config.DisableGeneralOptionsHandler, s.Config.Protocols = true, new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func newClientTransport(t testing.TB, http2 bool) *http.Transport {
	transport := &http.Transport{DisableCompression: true, ExpectContinueTimeout: time.Minute, Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	t.Cleanup(transport.CloseIdleConnections)
	return transport
}

// forEachPath runs a test directly against the application and through the router,
// in both protocols, so that it can only demand what works without the router.
func forEachPath(t *testing.T, app http.HandlerFunc, test func(t *testing.T, client *http.Transport, base string)) {
	for _, http2 := range []bool{false, true} {
		for _, routed := range []bool{false, true} {
			t.Run(fmt.Sprintf("http2=%t/routed=%t", http2, routed), func(t *testing.T) {
				address := startApp(t, app)
				if routed {
					var r *router
					r, address = routeTo(t, address)
					defer func() {
						if waitIdle(t, r, "g"); r.counts().Failed != 0 {
							t.Errorf("the router counted failures: %+v", r.counts())
						}
					}()
				}
				test(t, newClientTransport(t, http2), "http://"+address)
			})
		}
	}
}

// exchange is what the application and the client saw of one request.
type exchange struct {
	Method, Target, Host, Proto, RequestBody string
	RequestLength                            int64
	RequestHeader, RequestTrailer            http.Header

	Informational   []string
	Status          int
	Header, Trailer http.Header
	Body            string
}

func digestOfBody(r io.Reader) string {
	h := sha256.New()
	n, err := io.Copy(h, r)
	return fmt.Sprintf("%d bytes, %.6x, error %v", n, h.Sum(nil), err)
}

func pick[T any](random *rand.Rand, options ...T) T { return options[random.IntN(len(options))] }

// randomApp reports the request that it received in a header, and derives its
// response from the request's seed.
func randomApp(w http.ResponseWriter, r *http.Request) {
	seed, _ := strconv.ParseUint(r.Header.Get("Seed"), 10, 64)
	random := rand.New(rand.NewPCG(seed, 1))
	seen := exchange{Method: r.Method, Target: r.RequestURI, Host: r.Host, Proto: r.Proto, RequestLength: r.ContentLength, RequestBody: digestOfBody(r.Body),
		RequestHeader: r.Header.Clone(), RequestTrailer: r.Trailer}
	for _, added := range []string{"X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		seen.RequestHeader.Del(added)
	}
	h := w.Header()
	if random.IntN(8) == 0 {
		h.Set("Link", "</app.css>; rel=preload")
		w.WriteHeader(http.StatusEarlyHints)
	}
	report, _ := json.Marshal(seen)
	h.Set("Seen", string(report))
	h["Content-Type"] = pick(random, nil, []string{"application/json"}, []string{"text/event-stream"})
	h["Set-Cookie"] = pick(random, nil, []string{"a=1; Secure", "b=2"})
	h["Location"] = pick(random, nil, []string{"//other.example/a|b?x=;"})
	h["Content-Encoding"] = pick(random, nil, []string{"gzip"})
	code := pick(random, 200, 200, 201, 204, 206, 302, 304, 404, 500, 503)
	body := bytes.Repeat([]byte("<html>"), pick(random, 0, 1, 200, 20_000))
	if code == 204 || code == 304 || r.Method == http.MethodHead {
		w.WriteHeader(code)
		return
	}
	trailer := pick(random, "", "", "Checksum", http.TrailerPrefix+"Late")
	if trailer == "Checksum" {
		h.Set("Trailer", trailer)
	}
	streams := trailer != "" || random.IntN(2) == 0
	if !streams {
		h.Set("Content-Length", strconv.Itoa(len(body)))
	}
	w.WriteHeader(code)
	if w.Write(body[:len(body)/2]); streams {
		http.NewResponseController(w).Flush()
	}
	if w.Write(body[len(body)/2:]); trailer != "" {
		h.Set(trailer, "abc")
	}
}

func sendRandomRequest(t *testing.T, client *http.Transport, address string, seed uint64) (seen exchange) {
	t.Helper()
	random := rand.New(rand.NewPCG(seed, 2))
	u := &url.URL{Scheme: "http", Host: address,
		Opaque:   pick(random, "/", "/a/../b/./c", "/a%2Fb%2f", "/a|b{c}^", "/a//b/", "/caf%C3%A9;v=1", "/%7Euser/~user"),
		RawQuery: pick(random, "", "b=2&a=1&b=1", "ids=7;8&off=10%&after=3", "q=%u00e9+%20", "=&&x"), ForceQuery: random.IntN(4) == 0}
	if random.IntN(10) == 0 {
		u.Opaque, u.Path = "", "//a/b"
	}
	req := &http.Request{Method: pick(random, "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND"), URL: u, Host: "shop.example:8443", Header: http.Header{
		"Seed":            {strconv.FormatUint(seed, 10)},
		"User-Agent":      pick(random, []string{""}, []string{"curl/8"}),
		"Accept-Encoding": pick(random, nil, []string{"br, gzip"}),
		"Authorization":   pick(random, nil, []string{"Bearer x"}),
		"Cookie":          pick(random, nil, []string{"a=1; b=2"}),
		"X-Many":          pick(random, nil, []string{"b", "", "a, c"}),
		"X_underscore":    pick(random, nil, []string{"é"}),
		"Te":              pick(random, nil, []string{"trailers"}),
	}}
	if req.Method == http.MethodOptions && random.IntN(2) == 0 {
		req.URL = &url.URL{Scheme: "http", Host: address, Path: "*"}
	}
	if size := pick(random, 0, 100, 300_000); size > 0 && req.Method != http.MethodHead {
		req.Body, req.ContentLength = io.NopCloser(bytes.NewReader(make([]byte, size))), pick(random, int64(size), -1)
		if req.ContentLength < 0 && random.IntN(2) == 0 {
			req.Trailer = http.Header{"Digest": {"sha-256=x"}}
		}
	}
	var informational []string
	resp, err := client.RoundTrip(req.WithContext(httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
		Got1xxResponse: func(code int, h textproto.MIMEHeader) error {
			informational = append(informational, fmt.Sprint(code, h["Link"]))
			return nil
		}})))
	if err != nil {
		t.Fatalf("seed %d: %v", seed, err)
	}
	defer resp.Body.Close()
	if err := json.Unmarshal([]byte(resp.Header.Get("Seen")), &seen); err != nil {
		t.Fatalf("seed %d: the application did not respond (%s): %v", seed, resp.Status, err)
	}
	seen.Body = digestOfBody(resp.Body)
	for _, name := range []string{"Seen", "Date", HeaderVersion} {
		resp.Header.Del(name)
	}
	seen.Informational, seen.Status, seen.Header, seen.Trailer = informational, resp.StatusCode, resp.Header, resp.Trailer
	return seen
}

func TestRouter_IsTransparent(t *testing.T) {
	app := startApp(t, randomApp)
	_, routed := routeTo(t, app)
	for _, http2 := range []bool{false, true} {
		client := newClientTransport(t, http2)
		for seed := range uint64(300) {
			if d := cmp.Diff(sendRandomRequest(t, client, app, seed), sendRandomRequest(t, client, routed, seed)); d != "" {
				t.Fatalf("HTTP/2 %t, seed %d (-direct +routed):\n%s", http2, seed, d)
			}
		}
	}
}

// echoLines responds immediately, and then returns each line of the request as it arrives.
func echoLines(w http.ResponseWriter, r *http.Request) {
	c := http.NewResponseController(w)
	c.EnableFullDuplex()
	w.Header().Set("Connection", "close")
	c.Flush()
	for lines := bufio.NewScanner(r.Body); lines.Scan() && lines.Text() != "quit"; c.Flush() {
		fmt.Fprintln(w, lines.Text())
	}
}

func TestRouter_StreamsInBothDirections(t *testing.T) {
	forEachPath(t, echoLines, func(t *testing.T, client *http.Transport, base string) {
		upload, send := io.Pipe()
		defer send.Close()
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, base, upload)
		resp, err := client.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		echoes := bufio.NewReader(resp.Body)
		for _, line := range []string{"one\n", "two\n"} { // each waits for the echo of the previous one
			io.WriteString(send, line)
			if got, err := echoes.ReadString('\n'); got != line {
				t.Fatalf("echo %q (%v), want %q", got, err, line)
			}
		}
		io.WriteString(send, "quit\n")
		if rest, err := io.ReadAll(echoes); err != nil || len(rest) > 0 {
			t.Errorf("the response ends with %q (%v) while the request is open", rest, err)
		}
	})
}

func TestRouter_StreamsAResponseOfKnownLength(t *testing.T) {
	received := make(chan struct{})
	forEachPath(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "2")
		for _, part := range []string{"a", "b"} {
			http.NewResponseController(w).Flush()
			<-received
			io.WriteString(w, part)
		}
	}, func(t *testing.T, client *http.Transport, base string) {
		resp, err := (&http.Client{Transport: client}).Get(base)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		for range 2 {
			received <- struct{}{}
			if _, err := io.ReadFull(resp.Body, make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestRouter_DoesNotCutOffResponsesToPosts(t *testing.T) {
	want := strings.Repeat("x", 50_000)
	forEachPath(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		io.WriteString(w, want)
	}, func(t *testing.T, client *http.Transport, base string) {
		var clients sync.WaitGroup
		for range 8 {
			clients.Go(func() {
				for range 100 {
					resp, err := (&http.Client{Transport: client}).Post(base, "text/plain", strings.NewReader(want[:100]))
					if err != nil {
						t.Error(err)
						return
					}
					body, err := io.ReadAll(resp.Body)
					if resp.Body.Close(); err != nil || string(body) != want || resp.Close {
						t.Errorf("%d bytes (%v), connection closed: %t", len(body), err, resp.Close)
						return
					}
				}
			})
		}
		clients.Wait()
	})
}

func TestRouter_LetsTheApplicationAnswerExpect(t *testing.T) {
	forEachPath(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/reject" {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		io.WriteString(w, digestOfBody(r.Body))
	}, func(t *testing.T, client *http.Transport, base string) {
		for path, want := range map[string]string{"/accept": digestOfBody(strings.NewReader("upload")), "/reject": ""} {
			continued := false
			ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got100Continue: func() { continued = true }})
			req, _ := http.NewRequestWithContext(ctx, http.MethodPut, base+path, strings.NewReader("upload"))
			req.Header.Set("Expect", "100-continue")
			resp, err := client.RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			body, _ := io.ReadAll(resp.Body)
			// The HTTP/2 server in net/http hides the Expect header, so the router accepts the body itself.
			if resp.Body.Close(); string(body) != want || resp.ProtoMajor == 1 && continued != (want != "") {
				t.Errorf("%s: %s %q, asked for the body: %t", path, resp.Status, body, continued)
			}
		}
	})
}

func TestRouter_PassesOnAbortsWithoutBlamingTheInstance(t *testing.T) {
	started, ended := make(chan struct{}), make(chan error)
	forEachPath(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			started <- struct{}{}
			_, err := io.Copy(io.Discard, r.Body)
			ended <- err
			return
		}
		for { // more than the client ever reads
			if _, err := w.Write(make([]byte, 32<<10)); err != nil {
				ended <- err
				return
			}
		}
	}, func(t *testing.T, client *http.Transport, base string) {
		upload, send := io.Pipe()
		go func() {
			send.Write(make([]byte, 64<<10))
			<-started
			send.CloseWithError(io.ErrClosedPipe)
		}()
		if _, err := (&http.Client{Transport: client}).Post(base, "text/plain", upload); err == nil {
			t.Error("the aborted upload succeeded")
		}
		if err := <-ended; err == nil {
			t.Error("the application took the aborted upload for complete")
		}
		resp, err := (&http.Client{Transport: client}).Get(base)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		<-ended
	})
}

func TestRouter_HandlesInstanceFailuresOverHTTP2(t *testing.T) {
	r, address := routeTo(t, startApp(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/abort" {
			r.Body.Read(make([]byte, 1))
			panic(http.ErrAbortHandler)
		}
		io.Copy(w, r.Body)
	}))
	client := &http.Client{Transport: newClientTransport(t, true)}
	upload, send := io.Pipe()
	defer send.Close()
	go send.Write([]byte("x"))
	resp, err := client.Post("http://"+address+"/abort", "text/plain", upload)
	if err != nil || resp.StatusCode != http.StatusBadGateway || r.counts().Failed != 1 {
		t.Fatalf("a stream that the instance aborts: %v, %v, %+v", resp, err, r.counts())
	}
	resp.Body.Close()

	r.add("g", deadAddress(t), "v1")
	for range 4 { // half of them try the dead instance first
		resp, err := client.Post("http://"+address, "text/plain", strings.NewReader("upload"))
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		if resp.Body.Close(); string(body) != "upload" {
			t.Errorf("with a dead instance: %s %q", resp.Status, body)
		}
		waitIdle(t, r, "g")
	}
}

func TestRouter_ProxiesWebSockets(t *testing.T) {
	app := startApp(t, func(w http.ResponseWriter, r *http.Request) {
		conn, err := (&websocket.Upgrader{Subprotocols: []string{"chat"}}).Upgrade(w, r, nil)
		if err != nil {
			return
		}
		defer conn.Close()
		if kind, message, err := conn.ReadMessage(); err == nil {
			conn.WriteMessage(kind, append(message, r.URL.RawQuery...))
			conn.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(4001, "done"))
		}
	})
	_, routed := routeTo(t, app)
	for _, address := range []string{app, routed} {
		conn, _, err := (&websocket.Dialer{Subprotocols: []string{"chat"}}).DialContext(t.Context(), "ws://"+address+"/?a;b", nil)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.WriteMessage(websocket.BinaryMessage, []byte("hello "))
		if _, echo, err := conn.ReadMessage(); string(echo) != "hello a;b" || conn.Subprotocol() != "chat" {
			t.Errorf("echo %q (%v) with subprotocol %q", echo, err, conn.Subprotocol())
		}
		if _, _, err := conn.ReadMessage(); !websocket.IsCloseError(err, 4001) {
			t.Errorf("closed with %v, want code 4001", err)
		}
	}
}

func TestRouter_ProxiesGRPC(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server, service := grpc.NewServer(), health.NewServer()
	grpc_health_v1.RegisterHealthServer(server, service)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	_, routed := routeTo(t, listener.Addr().String())
	for _, address := range []string{listener.Addr().String(), routed} {
		conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		client := grpc_health_v1.NewHealthClient(conn)
		if resp, err := client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}); resp.GetStatus() != grpc_health_v1.HealthCheckResponse_SERVING {
			t.Errorf("unary call: %v, %v", resp, err)
		}
		if _, err := client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{Service: "unknown"}); status.Code(err) != codes.NotFound {
			t.Errorf("failing call: %v, want NotFound", err)
		}
		service.SetServingStatus("shop", grpc_health_v1.HealthCheckResponse_SERVING)
		updates, err := client.Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{Service: "shop"})
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []grpc_health_v1.HealthCheckResponse_ServingStatus{grpc_health_v1.HealthCheckResponse_SERVING, grpc_health_v1.HealthCheckResponse_NOT_SERVING} {
			if resp, err := updates.Recv(); resp.GetStatus() != want {
				t.Errorf("stream: %v, %v, want %v", resp, err, want)
			}
			service.SetServingStatus("shop", grpc_health_v1.HealthCheckResponse_NOT_SERVING)
		}
	}
}

func TestRouter_KeepsForwardingHeadersOnlyFromTrustedProxies(t *testing.T) {
	sent := http.Header{"Forwarded": {"for=203.0.113.7"}, "X-Forwarded-For": {"198.51.100.1", "203.0.113.7"}, "X-Forwarded-Host": {"shop.example"},
		"X-Forwarded-Proto": {"https"}, "X-Forwarded-Port": {"443"}, "X-Real-Ip": {"203.0.113.7"}, "X_forwarded_for": {"203.0.113.7"}}
	kept := sent.Clone()
	kept.Set("X-Forwarded-For", "198.51.100.1, 203.0.113.7, 127.0.0.1")
	replaced := http.Header{"X-Forwarded-For": {"127.0.0.1"}, "X-Forwarded-Host": {"internal"}, "X-Forwarded-Proto": {"http"}}
	r, address := routeTo(t, startApp(t, func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("User-Agent")
		json.NewEncoder(w).Encode(r.Header)
	}))
	for _, c := range []struct {
		proxies []string
		want    http.Header
	}{
		{nil, kept},
		{[]string{"10.0.0.0/8", "127.0.0.1"}, kept},
		{[]string{"127.0.0.0/8"}, kept},
		{[]string{"10.0.0.0/8", "::1"}, replaced},
		{[]string{}, replaced},
	} {
		r.setRules(deploy.Settings{TrustedProxies: c.proxies}, "")
		resp, err := newClientTransport(t, false).RoundTrip(&http.Request{URL: &url.URL{Scheme: "http", Host: address}, Host: "internal", Header: sent})
		if err != nil {
			t.Fatal(err)
		}
		var got http.Header
		if err := json.NewDecoder(resp.Body).Decode(&got); err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if d := cmp.Diff(c.want, got); d != "" {
			t.Errorf("trustedProxies %q (-want +got):\n%s", c.proxies, d)
		}
	}

	// By default, a client that is not on loopback cannot forge the standard headers.
	got := http.Header{"X-Real-Ip": {"203.0.113.7"}, "X_forwarded_for": {"203.0.113.7"}}
	newProxyTrust(nil).setForwardedHeaders(got, &http.Request{RemoteAddr: "[::ffff:192.0.2.1]:4711", Host: "internal", Header: sent})
	want := http.Header{"X-Forwarded-For": {"192.0.2.1"}, "X-Forwarded-Host": {"internal"}, "X-Forwarded-Proto": {"http"}, "X-Real-Ip": {"203.0.113.7"}}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("remote client (-want +got):\n%s", d)
	}
}
