package api

import (
	"html/template"
	"net/http"
	"strings"
)

// problemPage renders a problem for a user who opened an API URL in a browser.
var problemPage = template.Must(template.New("").Parse(`<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Penstock: {{.Title}}</title>
<body>
<h1>This is the HTTP API of a Penstock server</h1>
<p>It is meant for programs. The request failed: {{.Detail}}.</p>
<p>Use the command line instead: <code>penstock status</code> shows the server, <code>penstock runs</code> lists runs, and <code>penstock why RUN</code> explains what a run is waiting for.</p>
<p><a href="/openapi.json">OpenAPI description</a> · request {{.RequestID}}</p>
`))

// isBrowserRequest reports whether a request asks for an HTML page.
func isBrowserRequest(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.Contains(r.Header.Get("Accept"), "text/html")
}

func (p *problem) writePage(w http.ResponseWriter) {
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
	w.WriteHeader(p.Status)
	_ = problemPage.Execute(w, p) // fails only if the client disconnected
}
