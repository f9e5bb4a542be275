package api

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// handshakeRoute is the validation request of the CloudEvents webhook specification.
const handshakeRoute = "OPTIONS /v1/events"

var publicRoutes = []string{"GET /livez", "GET /readyz", "GET /openapi.json", ciLoginRoute, gitRoute, webhookRoute, handshakeRoute, preflightRoute, flagChangesRoute}

// allowedKinds lists the principal kinds for the routes that accept something other
// than userKinds. The service decides what each user may do.
var (
	userKinds    = []string{bus.KindUser, bus.KindAdmin}
	clientKinds  = []string{bus.KindClient}
	allowedKinds = map[string][]string{"POST /v1/events": {bus.KindUser, bus.KindAdmin, bus.KindPublisher}, backupRoute: {bus.KindAdmin},
		flagRoute: clientKinds, flagsRoute: clientKinds}
)

type contextKey int

const (
	keyRequestID contextKey = iota
	keyCaller
)

// caller is the authenticated sender of a request.
type caller struct {
	service.Principal
	token        string
	environments []string // for a client, the environments whose flags it may read; empty means all
}

func callerFromContext(ctx context.Context) caller {
	c, _ := ctx.Value(keyCaller).(caller)
	return c
}

func requestID(ctx context.Context) string {
	id, _ := ctx.Value(keyRequestID).(string)
	return id
}

var requestIDPattern = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// middleware returns the handler that every request passes through. It assigns a
// request ID, records metrics and recovers from panics. It then checks the origin,
// the route and the token.
func (s *server) middleware() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id := r.Header.Get("X-Request-Id")
		if !requestIDPattern.MatchString(id) {
			id = uuid.NewString()
		}
		h := w.Header()
		h.Set("X-Request-Id", id)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Cache-Control", "no-store")
		r = s.withIdentity(r, id)
		var unrouted *problem
		if strings.HasPrefix(r.URL.Path, "/ofrep/") {
			unrouted = routeRootOFREP(r)
		}
		next, route := s.mux.Handler(r)
		if isFlagRoute(route) || unrouted != nil {
			allowAnyOrigin(h)
		}
		rec := &statusRecorder{ResponseWriter: w}
		start := time.Now()
		defer s.finishRequest(rec, r, cmp.Or(route, "none"), start)
		if unrouted != nil {
			unrouted.write(rec, r)
			return
		}
		if s.o.Console != nil && route == "" && !strings.HasPrefix(r.URL.Path, "/v1/") && noRouteProblem(next, r).Status == http.StatusNotFound && s.originCheck.Check(r) == nil {
			s.o.Console.ServeHTTP(rec, r)
			return
		}
		if id, isRun := strings.CutPrefix(r.URL.Path, "/v1/runs/"); isRun && !strings.Contains(id, "/") && s.o.Console != nil && isBrowserRequest(r) && r.Header.Get("Authorization") == "" {
			http.Redirect(rec, r, service.BasePath(s.o.URL)+"/runs/"+url.PathEscape(id), http.StatusFound) // notifications may link to the API URL of a run
			return
		}
		if p := s.authorizeRequest(r, route); p != nil {
			p.write(rec, r)
			return
		}
		if route == "" {
			noRouteProblem(next, r).write(rec, r)
			return
		}
		s.mux.ServeHTTP(rec, r)
	})
}

// finishRequest records a request's metrics and turns a handler panic into an error
// response.
func (s *server) finishRequest(w *statusRecorder, r *http.Request, route string, start time.Time) {
	cause := recover()
	if cause != nil && cause != http.ErrAbortHandler {
		s.o.Log.Error("a request caused a panic in the API", "route", route, "request", requestID(r.Context()), "panic", fmt.Sprint(cause), "stack", string(debug.Stack()))
		if w.status == 0 {
			newProblem(http.StatusInternalServerError, events.CodeInternal,
				"internal error; see the server's log for request "+requestID(r.Context())).write(w, r)
			cause = nil
		}
	}
	status := cmp.Or(w.status, http.StatusOK)
	s.metrics.observeRequest(route, status, time.Since(start))
	s.o.Log.Debug("request", "route", route, "status", status, "by", callerFromContext(r.Context()).Name, "request", requestID(r.Context()))
	if cause != nil {
		panic(http.ErrAbortHandler) // a partial response must not look complete
	}
}

// newOriginCheck returns the protection against cross-origin requests. It trusts
// externalURL, because a proxy may rewrite the Host header.
func newOriginCheck(externalURL string) *http.CrossOriginProtection {
	p := http.NewCrossOriginProtection()
	if u, err := url.Parse(externalURL); err == nil && u.Host != "" {
		_ = p.AddTrustedOrigin(u.Scheme + "://" + u.Host) // a browser never sends an invalid origin
	}
	return p
}

// authorizeRequest returns the error response for a request that must be rejected,
// or nil if the request is allowed.
func (s *server) authorizeRequest(r *http.Request, route string) *problem {
	if err := s.originCheck.Check(r); err != nil && !isFlagRoute(route) {
		return newProblem(http.StatusForbidden, events.CodeDenied, "cross-origin request denied: "+err.Error())
	}
	if slices.Contains(publicRoutes, route) || route == "GET /metrics" && isLocalRequest(r) {
		return nil
	}
	who := callerFromContext(r.Context())
	if who.token == "" {
		return s.unauthenticatedProblem(bearerToken(r), route)
	}
	kinds := userKinds
	if other := allowedKinds[route]; other != nil {
		kinds = other
	}
	if !slices.Contains(kinds, who.Kind) {
		return newProblem(http.StatusForbidden, events.CodeDenied,
			fmt.Sprintf("%s has a credential of kind %s, but this route requires one of: %s", who.Name, who.Kind, strings.Join(kinds, ", ")))
	}
	return nil
}

// unauthenticatedProblem returns the 401 response for a missing or invalid token.
func (s *server) unauthenticatedProblem(token, route string) *problem {
	kind := "user"
	if isFlagRoute(route) {
		kind = "client"
	}
	detail, challenge := "a token is required; create one with penstock auth "+kind+" add, and send the header \"Authorization: Bearer TOKEN\"", `Bearer realm="penstock"`
	if token != "" {
		detail, challenge = "the token is unknown or was revoked", challenge+`, error="invalid_token"`
		if s.o.WhyNot != nil {
			if why := s.o.WhyNot(token); why != nil {
				detail = why.Error()
			}
		}
	}
	return newProblem(http.StatusUnauthorized, codeUnauthenticated, detail).withHeader("WWW-Authenticate", challenge)
}

// recheckToken returns a problem if the caller's token is no longer valid, and nil
// otherwise. Long-polling requests call it before they respond.
func (s *server) recheckToken(ctx context.Context) *problem {
	token := callerFromContext(ctx).token
	if _, ok := s.o.Authenticate(token); ok {
		return nil
	}
	return s.unauthenticatedProblem(token, "")
}

// bearerToken returns the bearer token of a request, or "".
func bearerToken(r *http.Request) string {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(token)
}

// withIdentity adds the request ID and the caller to the request's context. An
// unknown token leaves the request anonymous.
func (s *server) withIdentity(r *http.Request, id string) *http.Request {
	ctx := context.WithValue(r.Context(), keyRequestID, id)
	if token := bearerToken(r); token != "" {
		if p, ok := s.o.Authenticate(token); ok {
			c := caller{service.Principal{Kind: p.Kind, Name: p.Name, Pool: p.Pool, Via: "http"}, token, p.Environments}
			ctx = context.WithValue(ctx, keyCaller, c)
		}
	}
	return r.WithContext(ctx)
}

// isLocalRequest reports whether a request came from a program on this host: over
// the loopback interface, to a loopback host name (which rules out DNS rebinding),
// and not through a proxy.
func isLocalRequest(r *http.Request) bool {
	for _, name := range []string{"Forwarded", "X-Forwarded-For", "X-Real-Ip", "Via"} {
		if r.Header.Get(name) != "" {
			return false
		}
	}
	return isLoopback(r.RemoteAddr) && isLoopback(r.Host)
}

func isLoopback(hostport string) bool {
	host := (&url.URL{Host: hostport}).Hostname()
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// noRouteProblem returns the problem for a request that matches no route. It runs
// the mux's fallback handler to learn whether the path or the method is wrong.
func noRouteProblem(fallback http.Handler, r *http.Request) *problem {
	rec := &statusRecorder{ResponseWriter: discardWriter{http.Header{}}}
	fallback.ServeHTTP(rec, r)
	if rec.status == http.StatusMethodNotAllowed {
		allow := rec.Header().Get("Allow")
		return newProblem(http.StatusMethodNotAllowed, events.CodeInvalid, fmt.Sprintf("%s supports %s, not %s", r.URL.Path, allow, r.Method)).withHeader("Allow", allow)
	}
	return newProblem(http.StatusNotFound, events.CodeNotFound, fmt.Sprintf("path %s not found; see /openapi.json for the available routes", r.URL.Path))
}

// discardWriter is an http.ResponseWriter that drops the response.
type discardWriter struct{ header http.Header }

func (d discardWriter) Header() http.Header         { return d.header }
func (d discardWriter) Write(p []byte) (int, error) { return len(p), nil }
func (d discardWriter) WriteHeader(int)             {}

// statusRecorder captures the status code of a response.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

func (r *statusRecorder) WriteHeader(status int) {
	if r.status == 0 {
		r.status = status
	}
	r.ResponseWriter.WriteHeader(status)
}

func (r *statusRecorder) Write(p []byte) (int, error) {
	if r.status == 0 {
		r.status = http.StatusOK
	}
	return r.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController reach the connection.
func (r *statusRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
