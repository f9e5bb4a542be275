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
	"time"

	"github.com/klauspost/compress/gzhttp"

	"github.com/penstock-cd/penstock/engine/api"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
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
const serviceTimeout = 30 * time.Second

//go:embed static
var staticFiles embed.FS

// console serves the web console. Only its caches and the latest verification change
// after New returns.
type console struct {
	opts            Options
	mux             *http.ServeMux
	basePath        string // the path of opts.URL; see base_path.go
	assetVersion    string // hash of the static files, for cache busting
	definitionCache catalogCache
	definitionNames nameCache
	logIndexes      logIndexCache
	analyses        analysisCache

	lastVerification sharedVerification
	provider         *oidcProvider // nil if OpenID is not configured
}

// New returns the HTTP handler for the console.
func New(o Options) http.Handler {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	c := &console{opts: o, mux: http.NewServeMux(), basePath: service.BasePath(o.URL), assetVersion: hashFiles(staticFiles), provider: newOIDCProvider(o.OIDC, o.Log)}
	c.mux.Handle("GET /static/", gzhttp.GzipHandler(http.HandlerFunc(c.serveStatic)))
	c.registerSessionRoutes()
	c.registerRoutes()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("X-Frame-Options", "DENY")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		c.serve(w, r)
	})
}

// registerRoutes registers all pages and form handlers.
func (c *console) registerRoutes() {
	c.registerRunRoutes()
	c.page("GET /{$}", homePage)
	c.handleForm("POST /asked/{run}", "asks", homePage, decideFromHome)
	c.page("GET /runs", runsPage)
	c.page("GET /runs/new", startPage)
	c.page("GET /runs/{run}/canary", canaryPage)
	c.handleForm("POST /runs/new", "start", startPage, startRun)
	c.page("GET /commits/{commit}", commitPage)
	c.registerSearch()
	c.page("GET /environments", environmentsPage)
	c.page("GET /environments/{name}", environmentPage)
	c.page("GET /environments/{name}/compare", comparisonPage)
	c.handleForm("POST /environments/{name}/abort", "abort", environmentPage, abortCanary)
	c.page("GET /holds", holdsPage)
	c.handleForm("POST /holds", "hold", holdsPage, holdSelection)
	c.handleForm("POST /holds/release", "release", holdsPage, releaseHold)
	c.page("GET /flags", flagsPage)
	c.page("GET /flags/{name}", flagsPage)
	c.handleForm("POST /flags/{name}/off", "off", flagsPage, turnFlagOff)
	c.handleForm("POST /flags/{name}/on", "on", flagsPage, turnFlagOn)
	c.page("GET /workflows", workflowsPage)
	c.page("GET /workflows/{name}", workflowPage)
	c.page("GET /definitions", definitionsPage)
	c.page("GET /definitions/{kind}/{name}", definitionPage)
	c.page("GET /server", serverPage)
	c.page("GET /audit", auditLogPage)
	c.page("GET /audit/deployments", deploymentAuditPage)
	c.page("GET /audit/definitions", definitionLogPage)
	c.sheet("GET /audit/report.csv", "changes.csv", writeReportCSV)
	c.sheet("GET /audit.csv", "audit.csv", writeAuditCSV)
	c.sheet("GET /audit/definitions.csv", "definitions.csv", writeDefinitionsCSV)
	c.page("GET /me", profilePage)
	c.page("GET /measures", doraPage)
	c.handleForm("POST /audit/verify", "verify", auditLogPage, startVerification)
	c.handleForm("POST /audit/review", "review", auditLogPage, reviewOverride)
	c.page("GET /environments/{name}/output", environmentOutputPage)
	c.handleForm("POST /environments/{name}/hold", "hold", environmentPage, holdEnvironment)
	c.handleForm("POST /environments/{name}/unhold", "unhold", environmentPage, unholdEnvironment)
	c.handleForm("POST /environments/{name}/free", "free", environmentPage, unlockEnvironment)
	c.page("GET /environments/{name}/rollback", rollbackPage)
	c.handleForm("POST /environments/{name}/rollback", "rollback", rollbackPage, rollBack)
	c.handleForm("POST /environments/{name}/restart", "restart", environmentPage, restartEnvironment)
	c.handleForm("POST /environments/{name}/mark", "mark", environmentPage, markArtifact)
	c.handleForm("POST /environments/{name}/unmark", "unmark", environmentPage, unmarkArtifact)
	c.page("GET /", func(v *userRequest) page { return v.abortPage(http.StatusNotFound, "page not found") })
}

// serveStatic serves an embedded asset. Versioned URLs can be cached forever,
// because the version changes with the files.
func (c *console) serveStatic(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Has("v") {
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	http.FileServerFS(staticFiles).ServeHTTP(w, r)
}

// hashFiles returns a short hash of the contents of all files.
func hashFiles(files fs.FS) string {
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
type userRequest struct {
	*http.Request
	console       *console
	user          service.Principal
	partialExport bool  // the CSV being written lacks rows that the user may not read
	pageErr       error // the first error that prevents rendering the page; see queryRequired
}

// queryService calls the service as the user and decodes the result. Errors are of
// type *httpError.
func queryService[T any](v *userRequest, verb string, req any) (T, error) {
	var result T
	a, err := v.callService(verb, req)
	if err != nil || len(a.Result) == 0 {
		return result, err
	}
	if err := events.DecodeJSON(a.Result, &result); err != nil {
		return result, httpErrorf(http.StatusInternalServerError, "cannot decode the engine's response to %s: %v", verb, err)
	}
	return result, nil
}

// queryRequired is like queryService for data that the page cannot be rendered
// without. It stores the first error in v, which is then shown instead of the page.
// Later calls return the zero value.
func queryRequired[T any](v *userRequest, verb string, req any) (result T) {
	if v.pageErr == nil {
		result, v.pageErr = queryService[T](v, verb, req)
	}
	return result
}

// abortPage records an error to show instead of the page, unless one is already
// recorded, and returns an empty page.
func (v *userRequest) abortPage(status int, format string, args ...any) page {
	if v.pageErr == nil {
		v.pageErr = httpErrorf(status, format, args...)
	}
	return page{}
}

// callService sends a request to the service as the user and returns the raw
// response. Form handlers use it for commands.
func (v *userRequest) callService(verb string, req any) (events.Answer, error) {
	body, err := json.Marshal(req)
	if err != nil {
		return events.Answer{}, httpErrorf(http.StatusUnprocessableEntity, "%v", err)
	}
	ctx, cancel := context.WithTimeout(v.Context(), serviceTimeout)
	defer cancel()
	a := v.console.opts.Service.Handle(ctx, v.user, verb, body)
	if a.Status == events.StatusApplied || a.Status == events.StatusAlready {
		return a, nil
	}
	return a, &httpError{status: api.StatusOf(a), reason: cmp.Or(hideServerPaths(a.Reason), "the engine is busy; try again")}
}

// httpError is a user-facing error with its HTTP status code.
type httpError struct {
	status int
	reason string
}

func (r *httpError) Error() string { return r.reason }

func httpErrorf(status int, format string, args ...any) error {
	return &httpError{status, fmt.Sprintf(format, args...)}
}

// toSentence capitalizes s and adds a period if it has no final punctuation.
func toSentence(s string) string {
	return render.Sentence(render.Capitalize(s))
}
