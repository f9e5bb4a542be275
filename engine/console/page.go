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

	Waits   int // number of runs waiting for the user's decision
	status  int
	request string
	// After a failed form submission, Refused is the error message, At names the form,
	// and Form holds the submitted values.
	Refused, At string
	Form        url.Values
}

// templateData is the value passed to a page's template.
type view struct {
	page
	Me      string
	Now     time.Time
	Assets  string
	Version string
	Request string // the request ID, which also appears in the engine's log
}

// pageBuilder builds a page for a user. It calls the service as that user, so the
// user's permissions determine the content.
type maker func(*visit) page

// handlePage registers a route. Requests that accept text/event-stream get live
// updates instead of HTML.
func (c *console) page(pattern string, make maker) {
	show := gzhttp.GzipHandler(c.visited(func(w http.ResponseWriter, v *visit) {
		p, err := v.make(make)
		if err != nil {
			p = v.failed(err)
		}
		c.write(w, v.who.Name, p)
	}))
	follow := c.visited(func(w http.ResponseWriter, v *visit) { c.follow(w, v, make) })
	c.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Accept"), "text/event-stream") {
			follow(w, r) // not compressed, because gzip would buffer the events
			return
		}
		show.ServeHTTP(w, r)
	})
}

// buildPage calls build and adds the user's count of pending approvals.
func (v *visit) make(make maker) (page, error) {
	v.refused = nil
	p := make(v)
	if v.refused == nil && p.Tab != "/" { // the home page sets the count itself
		p.Waits = v.waits()
	}
	return p, v.refused
}

// handleForm registers a form handler. If do succeeds, the browser is redirected to
// the URL that it returns. Otherwise the page is rebuilt, with the error next to the
// form named formName.
func (c *console) act(pattern, at string, again maker, do func(*visit) (to string, err error)) {
	c.mux.HandleFunc(pattern, c.visited(func(w http.ResponseWriter, v *visit) {
		v.Body = http.MaxBytesReader(w, v.Body, maxForm)
		if err := v.ParseForm(); err != nil {
			c.write(w, v.who.Name, failed(refuse(http.StatusBadRequest, "cannot parse the form: %v", err)))
			return
		}
		to, err := do(v)
		if err == nil {
			http.Redirect(w, v.Request, to, http.StatusSeeOther)
			return
		}
		p, broken := v.make(again)
		if broken != nil {
			p = failed(err)
		}
		p.status, p.Refused, p.At, p.Form = statusOf(err), sentence(err.Error()), at, v.PostForm
		c.write(w, v.who.Name, p)
	}))
}

// maxFormBytes is the maximum size of a form submission.
const maxForm = 1 << 20

func statusOf(err error) int {
	if r := new(refusal); errors.As(err, &r) {
		return r.status
	}
	return http.StatusInternalServerError
}

// writePage renders p completely before sending it, so that a template failure
// results in an error response.
func (c *console) write(w http.ResponseWriter, me string, p page) {
	p.request = w.Header().Get("X-Request-Id")
	text, err := c.render(me, p)
	if err != nil {
		c.o.Log.Error("cannot render console page", "page", p.Name, "error", err)
		http.Error(w, "Cannot render the page. See the engine's log for details.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	if p.status != 0 {
		w.WriteHeader(p.status)
	}
	_, _ = w.Write(text) // fails only if the client has disconnected
}

func (c *console) render(me string, p page) ([]byte, error) {
	var b bytes.Buffer
	err := templates()[p.Name].ExecuteTemplate(&b, "layout", view{page: p, Me: me, Now: time.Now().UTC(), Assets: c.assets, Version: c.o.Version, Request: p.request})
	return b.Bytes(), err
}

//go:embed all:pages
var templateFiles embed.FS

// templates returns the page templates by name. They are parsed on first use,
// because most commands never render a page. Files that start with an underscore are
// shared by all pages.
var templates = sync.OnceValue(readPages)

func readPages() map[string]*template.Template {
	all := map[string]*template.Template{}
	names, err := fs.Glob(templateFiles, "pages/[a-z]*.html")
	if err != nil {
		panic(err) // only a malformed pattern fails
	}
	for _, file := range names {
		t := template.New("")
		t.Funcs(funcs).Funcs(template.FuncMap{"live": func(name string, data any) (template.HTML, error) { return piece(t, name, data) }})
		all[strings.TrimSuffix(path.Base(file), ".html")] = template.Must(t.ParseFS(templateFiles, "pages/_*.html", file))
	}
	return all
}

// renderFragment renders the named template as a live fragment, wrapped in an
// element with a matching ID and a content hash. The hash ignores the text of
// relative times, so the passage of time alone causes no update.
func piece(t *template.Template, name string, data any) (template.HTML, error) {
	var b bytes.Buffer
	if err := t.ExecuteTemplate(&b, name, data); err != nil {
		return "", err
	}
	h := fnv.New64a()
	_, _ = h.Write(counting.ReplaceAll(b.Bytes(), []byte("$1")))
	mark := strconv.FormatUint(h.Sum64(), 36)
	return template.HTML(pieceBegin + name + `" data-v="` + mark + `">` + b.String() + pieceEnd), nil
}

// errorBody is the data for the error page: the error, a next step and a suggested
// link.
type errorBody struct {
	What, Do string
	Near     *hit
}

// errorHints maps an HTTP status to the next step shown on the error page.
var todo = map[int]string{
	http.StatusNotFound:            "The link may be incomplete or belong to another server.",
	http.StatusServiceUnavailable:  "Reload the page in a moment.",
	http.StatusInternalServerError: "See the engine's log for details.",
}

// errorPage returns the page that reports err.
func failed(err error) page {
	status := statusOf(err)
	b := errorBody{What: sentence(err.Error()), Do: todo[status]}
	if status == http.StatusForbidden { // the reason starts with a username, which must not be capitalized
		b = errorBody{"You do not have access to this page.", err.Error() + ".", nil}
	}
	return page{Name: "error", Title: http.StatusText(status), status: status, Body: b}
}

// errorPageWithSuggestion is like errorPage, but suggests a similar URL if the
// requested one is unknown or invalid.
func (v *visit) failed(err error) page {
	p := failed(err)
	if p.status == http.StatusNotFound || p.status == http.StatusUnprocessableEntity {
		b := p.Body.(errorBody)
		b.Near = v.near()
		p.Body = b
	}
	return p
}

// suggestSimilar returns the run, environment or workflow whose URL is closest to
// the requested one, or nil.
func (v *visit) near() *hit {
	part := strings.Split(strings.Trim(v.URL.Path, "/"), "/")
	if len(part) < 2 {
		return nil
	}
	var all []hit
	names := map[string]hit{}
	switch part[0] {
	case "runs":
		all = v.newest()
	case "environments", "workflows":
		all = v.named()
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
