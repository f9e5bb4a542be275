// Package console is the web console: pages for people, made from templates on
// the server. Each page asks the same service as the command line and the HTTP
// API does, as the person who has signed in, so that it shows and does what that
// person may see and do.
//
// A page is a function that gives a page value (page.go); its template is
// pages/NAME.html. What stands between {{live …}} on a page is sent again while
// it changes (live.go). What people do is a form; when it is refused, the page
// comes back with the reason at the form (act). Everything works without
// JavaScript; static/console.js adds live updates, keys and times of one's own.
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

// Service answers requests; *service.Service is one.
type Service interface {
	Handle(ctx context.Context, who service.Principal, verb string, body []byte) events.Answer
}

// Options configure the console.
type Options struct {
	Service Service
	// Authenticate is asked at each request, and before each piece of a page that is live.
	Authenticate func(token string) (events.Principal, bool)
	// SignIn begins a session for who has a token, or the secret of a link, and
	// gives the session's own secret. An error is for that person.
	SignIn func(ctx context.Context, token, agent string) (secret string, err error)
	// Login does so for somebody whom the OpenID provider proves, where there is one.
	Login func(ctx context.Context, who service.Login, agent string) (secret string, err error)
	// LoginCommand gives the command line of such a person a credential.
	LoginCommand func(ctx context.Context, who service.Login, agent string) (bus.Credential, error)
	OIDC         OIDC
	URL          string // of the console, as browsers know it, where a proxy is in front
	Version      string
	Log          *slog.Logger
}

// answerTimeout is how long a page waits for an answer of the service.
const answerTimeout = 30 * time.Second

//go:embed static
var static embed.FS

// console is the console. Its fields do not change once New returned, but for
// what it has read.
type console struct {
	o      Options
	mux    *http.ServeMux
	assets string // changes with the files in static
	read   readings
	logs   outlines

	verified verified
	provider *provider // nil without OpenID
}

// New gives the handler of all pages.
func New(o Options) http.Handler {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	c := &console{o: o, mux: http.NewServeMux(), assets: digest(static), provider: newProvider(o.OIDC)}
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

// routes are all pages, and what can be done on them.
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
	c.page("GET /", func(v *visit) page { return v.refuse(http.StatusNotFound, "there is no page at this address") })
}

// static sends a file that the pages need. Its address changes with the files.
func (c *console) static(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Has("v") {
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	http.FileServerFS(static).ServeHTTP(w, r)
}

// digest is a short name for what files hold.
func digest(files fs.FS) string {
	h := fnv.New64a()
	_ = fs.WalkDir(files, ".", func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			content, _ := fs.ReadFile(files, path) // embedded
			_, _ = h.Write(content)
		}
		return err
	})
	return fmt.Sprintf("%x", h.Sum64())
}

// visit is one request of somebody who has signed in.
type visit struct {
	*http.Request
	c       *console
	who     service.Principal
	refused error // why there is no page: see need
}

// ask asks the service as the visitor. The error is a *refusal.
func ask[T any](v *visit, verb string, req any) (T, error) {
	var result T
	a, err := v.tell(verb, req)
	if err != nil || len(a.Result) == 0 {
		return result, err
	}
	if err := events.DecodeJSON(a.Result, &result); err != nil {
		return result, refuse(http.StatusInternalServerError, "the engine's answer to %s cannot be read: %v", verb, err)
	}
	return result, nil
}

// need is ask for what a page cannot do without. The first refusal stays with the
// visit, and is shown instead of the page; what is needed after it is empty.
func need[T any](v *visit, verb string, req any) (result T) {
	if v.refused == nil {
		result, v.refused = ask[T](v, verb, req)
	}
	return result
}

// refuse gives the page that is none, and the reason.
func (v *visit) refuse(status int, format string, args ...any) page {
	if v.refused == nil {
		v.refused = refuse(status, format, args...)
	}
	return page{}
}

// tell is ask for a verb that changes something.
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

// refusal is why something is not shown or done, with its HTTP status.
type refusal struct {
	status int
	reason string
}

func (r *refusal) Error() string { return r.reason }

func refuse(status int, format string, args ...any) error {
	return &refusal{status, fmt.Sprintf(format, args...)}
}

// sentence is a reason as a sentence of its own.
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
