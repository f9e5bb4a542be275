// Package console implements the web console with server-rendered templates. Each
// page calls the same service as the CLI and the HTTP API, on behalf of the
// signed-in user, so the same permissions apply.
//
// A page is a function that returns a page value (page.go), and its template is
// pages/NAME.html. Sections rendered with {{live …}} are sent again whenever they
// change (live.go). Actions are HTML forms. If an action is rejected, the page is
// shown again with the error next to the form (handleForm). Everything works without
// JavaScript; static/console.js adds live updates, keyboard shortcuts and local
// times.
package console

import (
	"cmp"
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"io/fs"
	"log/slog"
	"net/http"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/klauspost/compress/gzhttp"

	"github.com/penstock-cd/penstock/engine/api"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Service handles API requests. *service.Service implements it.
type Service interface {
	Handle(ctx context.Context, who service.Principal, verb string, body []byte) events.Answer
}

// Options configure the console.
type Options struct {
	Service Service
	// Authenticate resolves a session token. It is called for each request and before
	// each live update.
	Authenticate func(token string) (events.Principal, bool)
	// SignIn exchanges a token, or the secret of a sign-in link, for a new session and
	// returns the session's secret. Errors are shown to the user.
	SignIn func(ctx context.Context, token, agent string) (secret string, err error)
	// Login is like SignIn for a user authenticated by the OpenID provider, if one is
	// configured.
	Login func(ctx context.Context, who service.Login, agent string) (secret string, err error)
	// LoginCommand issues a CLI credential to a user authenticated by the OpenID
	// provider.
	LoginCommand func(ctx context.Context, who service.Login, agent string) (bus.Credential, error)
	OIDC         OIDC
	URL          string // the console's external URL, if it is behind a proxy
	Version      string
	Log          *slog.Logger
}

// serviceTimeout is how long a page waits for a response from the service.
const answerTimeout = 30 * time.Second

//go:embed static
var staticFiles embed.FS

// console serves the web console. Only its caches and the latest verification change
// after New returns.
type console struct {
	o      Options
	mux    *http.ServeMux
	assets string // hash of the static files, for cache busting
	read   readings
	logs   outlines

	verified verified
	provider *provider // nil if OpenID is not configured
}

// New returns the HTTP handler for the console.
func New(o Options) http.Handler {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	c := &console{o: o, mux: http.NewServeMux(), assets: digest(staticFiles), provider: newProvider(o.OIDC)}
	c.mux.Handle("GET /static/", gzhttp.GzipHandler(http.HandlerFunc(c.static)))
	c.sessions()
	c.routes()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("X-Frame-Options", "DENY")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		c.mux.ServeHTTP(w, r)
	})
}

// registerRoutes registers all pages and form handlers.
func (c *console) routes() {
	c.runPages()
	c.page("GET /{$}", home)
	c.act("POST /asked/{run}", "asks", home, decideAtHome)
	c.page("GET /runs", runsPage)
	c.page("GET /runs/new", startForm)
	c.page("GET /runs/{run}/canary", canaryPage)
	c.act("POST /runs/new", "start", startForm, start)
	c.jump()
	c.page("GET /environments", environments)
	c.page("GET /environments/{name}", environment)
	c.page("GET /flags", flags)
	c.act("POST /flags/{name}/off", "off", flags, flagOff)
	c.act("POST /flags/{name}/on", "on", flags, flagOn)
	c.page("GET /workflows", workflowList)
	c.page("GET /workflows/{name}", workflow)
	c.page("GET /definitions", definitions)
	c.page("GET /definitions/{kind}/{name}", definition)
	c.page("GET /server", server)
	c.page("GET /audit", auditLog)
	c.page("GET /audit/definitions", definitionLog)
	c.sheet("GET /audit.csv", "audit.csv", auditSheet)
	c.sheet("GET /audit/definitions.csv", "definitions.csv", definitionSheet)
	c.page("GET /me", me)
	c.page("GET /measures", measures)
	c.act("POST /audit/verify", "verify", auditLog, verifyAll)
	c.act("POST /audit/review", "review", auditLog, reviewGlass)
	c.page("GET /environments/{name}/output", environmentOutput)
	c.act("POST /environments/{name}/hold", "hold", environment, holdEnvironment)
	c.act("POST /environments/{name}/unhold", "unhold", environment, unholdEnvironment)
	c.act("POST /environments/{name}/free", "free", environment, freeEnvironment)
	c.page("GET /environments/{name}/rollback", rollbackPage)
	c.act("POST /environments/{name}/rollback", "rollback", rollbackPage, rollBack)
	c.act("POST /environments/{name}/restart", "restart", environment, restartEnvironment)
	c.act("POST /environments/{name}/mark", "mark", environment, markArtifact)
	c.act("POST /environments/{name}/unmark", "unmark", environment, unmarkArtifact)
	c.page("GET /", func(v *visit) page { return v.refuse(http.StatusNotFound, "page not found") })
}

// serveStatic serves an embedded asset. Versioned URLs can be cached forever,
// because the version changes with the files.
func (c *console) static(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Has("v") {
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	http.FileServerFS(staticFiles).ServeHTTP(w, r)
}

// hashFiles returns a short hash of the contents of all files.
func digest(files fs.FS) string {
	h := fnv.New64a()
	_ = fs.WalkDir(files, ".", func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			content, _ := fs.ReadFile(files, path) // reading an embedded file cannot fail
			_, _ = h.Write(content)
		}
		return err
	})
	return fmt.Sprintf("%x", h.Sum64())
}

// userRequest is an HTTP request from a signed-in user.
type visit struct {
	*http.Request
	c       *console
	who     service.Principal
	refused error // the first error that prevents rendering the page; see queryRequired
}

// queryService calls the service as the user and decodes the result. Errors are of
// type *httpError.
func ask[T any](v *visit, verb string, req any) (T, error) {
	var result T
	a, err := v.tell(verb, req)
	if err != nil || len(a.Result) == 0 {
		return result, err
	}
	if err := events.DecodeJSON(a.Result, &result); err != nil {
		return result, refuse(http.StatusInternalServerError, "cannot decode the engine's response to %s: %v", verb, err)
	}
	return result, nil
}

// queryRequired is like queryService for data that the page cannot be rendered
// without. It stores the first error in v, which is then shown instead of the page.
// Later calls return the zero value.
func need[T any](v *visit, verb string, req any) (result T) {
	if v.refused == nil {
		result, v.refused = ask[T](v, verb, req)
	}
	return result
}

// abortPage records an error to show instead of the page, unless one is already
// recorded, and returns an empty page.
func (v *visit) refuse(status int, format string, args ...any) page {
	if v.refused == nil {
		v.refused = refuse(status, format, args...)
	}
	return page{}
}

// callService sends a request to the service as the user and returns the raw
// response. Form handlers use it for commands.
func (v *visit) tell(verb string, req any) (events.Answer, error) {
	body, err := json.Marshal(req)
	if err != nil {
		return events.Answer{}, refuse(http.StatusUnprocessableEntity, "%v", err)
	}
	ctx, cancel := context.WithTimeout(v.Context(), answerTimeout)
	defer cancel()
	a := v.c.o.Service.Handle(ctx, v.who, verb, body)
	if a.Status == events.StatusApplied || a.Status == events.StatusAlready {
		return a, nil
	}
	return a, &refusal{status: api.StatusOf(a), reason: cmp.Or(a.Reason, "the engine is busy; try again")}
}

// httpError is a user-facing error with its HTTP status code.
type refusal struct {
	status int
	reason string
}

func (r *refusal) Error() string { return r.reason }

func refuse(status int, format string, args ...any) error {
	return &refusal{status, fmt.Sprintf(format, args...)}
}

// toSentence capitalizes s and adds a period if it has no final punctuation.
func sentence(s string) string {
	first, size := utf8.DecodeRuneInString(s)
	if size == 0 {
		return ""
	}
	s = string(unicode.ToUpper(first)) + s[size:]
	if !strings.ContainsAny(s[len(s)-1:], ".!?") {
		s += "."
	}
	return s
}
