package console

import (
	"bytes"
	"embed"
	"errors"
	"hash/fnv"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/gzhttp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// page describes a page to render. Its template defines "main", which receives the
// whole templateData.
type page struct {
	Name    string // template name, as in pages/NAME.html
	Title   string
	Tab     string // path of the active navigation tab
	Command string // the equivalent CLI command
	Run     string // the run whose events trigger live updates; if empty, any event does
	Address string // URL that reloads this page, if it differs from the request URL
	Body    any

	Waits     int  // number of runs waiting for the user's decision
	NoRole    bool // the user may read nothing, so the navigation is hidden
	status    int
	requestID string
	// After a failed form submission, Refused is the error message, At names the form,
	// and Form holds the submitted values.
	Refused, At string
	Form        url.Values
}

// templateData is the value passed to a page's template.
type templateData struct {
	page
	Me      string
	Now     time.Time
	Assets  string
	Version string
	Request string // the request ID, which also appears in the engine's log
}

// pageBuilder builds a page for a user. It calls the service as that user, so the
// user's permissions determine the content.
type pageBuilder func(*userRequest) page

// page registers a route. Requests that accept text/event-stream get live
// updates instead of HTML.
func (c *console) page(pattern string, build pageBuilder) {
	show := gzhttp.GzipHandler(c.requireSignIn(func(w http.ResponseWriter, v *userRequest) {
		p, err := v.buildPage(build)
		if err != nil {
			p = v.errorPageWithSuggestion(err)
			p.NoRole = p.status == http.StatusForbidden && v.hasNoRole()
		}
		c.writePage(w, v.user.Name, p)
	}))
	follow := c.requireSignIn(func(w http.ResponseWriter, v *userRequest) { c.streamUpdates(w, v, build) })
	c.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Accept"), "text/event-stream") {
			follow(w, r) // not compressed, because gzip would buffer the events
			return
		}
		show.ServeHTTP(w, r)
	})
}

// buildPage calls build and adds the user's count of pending approvals.
func (v *userRequest) buildPage(build pageBuilder) (page, error) {
	v.pageErr = nil
	p := build(v)
	if v.pageErr == nil && p.Tab != "/" { // the home page sets the count itself
		p.Waits = v.countPendingRuns()
	}
	return p, v.pageErr
}

// hasNoRole reports whether the user has no permission at all. Any permission is enough
// for the pages in the navigation, which then show only what the user may read.
func (v *userRequest) hasNoRole() bool {
	_, err := v.callService(events.VerbList, events.ListRuns{Limit: 1})
	return httpStatusOf(err) == http.StatusForbidden
}

// handleForm registers a form handler. If do succeeds, the browser is redirected to
// the URL that it returns. Otherwise the page is rebuilt, with the error next to the
// form named formName.
func (c *console) handleForm(pattern, formName string, rebuild pageBuilder, do func(*userRequest) (to string, err error)) {
	c.mux.HandleFunc(pattern, c.requireSignIn(func(w http.ResponseWriter, v *userRequest) {
		v.Body = http.MaxBytesReader(w, v.Body, maxFormBytes)
		if err := v.ParseForm(); err != nil {
			c.writePage(w, v.user.Name, errorPage(httpErrorf(http.StatusBadRequest, "cannot parse the form: %v", err)))
			return
		}
		to, err := do(v)
		if err == nil {
			c.redirect(w, v.Request, to)
			return
		}
		p, broken := v.buildPage(rebuild)
		if broken != nil {
			p = errorPage(err)
		}
		p.status, p.Refused, p.At, p.Form = httpStatusOf(err), toSentence(err.Error()), formName, v.PostForm
		if p.status == http.StatusForbidden { // the reason starts with a username, which must not be capitalized
			p.Refused = render.Sentence(err.Error())
		}
		c.writePage(w, v.user.Name, p)
	}))
}

// maxFormBytes is the maximum size of a form submission.
const maxFormBytes = 1 << 20

func httpStatusOf(err error) int {
	if r := new(httpError); errors.As(err, &r) {
		return r.status
	}
	return http.StatusInternalServerError
}

// writePage renders p completely before sending it, so that a template failure
// results in an error response.
func (c *console) writePage(w http.ResponseWriter, username string, p page) {
	p.requestID = w.Header().Get("X-Request-Id")
	text, err := c.renderPage(username, p)
	if err != nil {
		c.opts.Log.Error("cannot render console page", "page", p.Name, "error", err)
		http.Error(w, "Cannot render the page. See the engine's log for details.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	if p.status != 0 {
		w.WriteHeader(p.status)
	}
	_, _ = w.Write(text) // fails only if the client has disconnected
}

func (c *console) renderPage(username string, p page) ([]byte, error) {
	var b bytes.Buffer
	err := templates()[p.Name].ExecuteTemplate(&b, "layout", templateData{page: p, Me: username, Now: time.Now().UTC(), Assets: c.assetVersion, Version: c.opts.Version, Request: p.requestID})
	return c.finishHTML(b.Bytes()), err
}

//go:embed all:pages
var templateFiles embed.FS

// templates returns the page templates by name. They are parsed on first use,
// because most commands never render a page. Files that start with an underscore are
// shared by all pages.
var templates = sync.OnceValue(parseTemplates)

func parseTemplates() map[string]*template.Template {
	all := map[string]*template.Template{}
	names, err := fs.Glob(templateFiles, "pages/[a-z]*.html")
	if err != nil {
		panic(err) // Glob fails only if the pattern is malformed
	}
	for _, file := range names {
		t := template.New("")
		t.Funcs(templateFuncs).Funcs(template.FuncMap{"live": func(name string, data any) (template.HTML, error) { return renderFragment(t, name, data) }})
		all[strings.TrimSuffix(path.Base(file), ".html")] = template.Must(t.ParseFS(templateFiles, "pages/_*.html", file))
	}
	return all
}

// renderFragment renders the named template as a live fragment, wrapped in an
// element with a matching ID and a content hash. The hash ignores the text of
// relative times, so the passage of time alone causes no update.
func renderFragment(t *template.Template, name string, data any) (template.HTML, error) {
	var b bytes.Buffer
	if err := t.ExecuteTemplate(&b, name, data); err != nil {
		return "", err
	}
	h := fnv.New64a()
	_, _ = h.Write(relativeTimePattern.ReplaceAll(b.Bytes(), []byte("$1")))
	version := strconv.FormatUint(h.Sum64(), 36)
	return template.HTML(fragmentStart + name + `" data-v="` + version + `">` + b.String() + fragmentEnd), nil
}

// errorBody is the data for the error page: the error, a next step and a suggested
// link.
type errorBody struct {
	What, Do string
	Near     *searchResult
}

// errorHints maps an HTTP status to the next step shown on the error page.
var errorHints = map[int]string{
	http.StatusNotFound:            "The link may be incomplete or belong to another server.",
	http.StatusServiceUnavailable:  "Reload the page in a moment.",
	http.StatusInternalServerError: "See the engine's log for details.",
}

// errorPage returns the page that reports err.
func errorPage(err error) page {
	status := httpStatusOf(err)
	b := errorBody{What: hideServerPaths(toSentence(err.Error())), Do: errorHints[status]}
	if status == http.StatusForbidden { // the reason starts with a username, which must not be capitalized
		b = errorBody{"You do not have access to this page.", hideServerPaths(err.Error()) + ".", nil}
	}
	return page{Name: "error", Title: http.StatusText(status), status: status, Body: b}
}

// errorPageWithSuggestion is like errorPage, but suggests a similar URL if the
// requested one is unknown or invalid.
func (v *userRequest) errorPageWithSuggestion(err error) page {
	p := errorPage(err)
	if p.status == http.StatusNotFound || p.status == http.StatusUnprocessableEntity {
		b := p.Body.(errorBody)
		b.Near = v.suggestSimilar()
		p.Body = b
	}
	return p
}

// suggestSimilar returns the run, environment or workflow whose URL is closest to
// the requested one, or nil.
func (v *userRequest) suggestSimilar() *searchResult {
	part := strings.Split(strings.Trim(v.URL.Path, "/"), "/")
	if len(part) < 2 {
		return nil
	}
	var all []searchResult
	names := map[string]searchResult{}
	switch part[0] {
	case "runs":
		all = v.recentRunResults()
	case "environments", "workflows":
		all = v.definitionResults()
	}
	for _, h := range all {
		if at, ok := strings.CutPrefix(h.To, "/"+part[0]+"/"); ok {
			if name, err := url.PathUnescape(at); err == nil {
				names[name] = h
			}
		}
	}
	ids := make([]string, 0, len(names))
	for name := range names {
		ids = append(ids, name)
	}
	if h, ok := names[workflows.Nearest(part[1], ids)]; ok {
		return &h
	}
	for _, h := range all { // fall back to the first result with the same four-character prefix
		if len(part[1]) > 3 && strings.HasPrefix(h.To, "/"+part[0]+"/"+part[1][:4]) {
			return &h
		}
	}
	return nil
}
