package console

import (
	"html"
	"net/http"
	"regexp"
	"strings"
)

// Handlers and templates use paths from the console's root. If the external URL has a
// path, the functions in this file add it to what is sent to the browser.

// localLink matches the start of an attribute that holds a path on this server. User
// text cannot match, because its quotation marks are escaped.
var localLink = regexp.MustCompile(`\s(?:href|src|action|formaction|data-(?:root|address|feed))="/[^/]`)

// withBasePath adds the base path to the links in rendered HTML.
func (c *console) withBasePath(text []byte) []byte {
	if c.basePath == "" {
		return text
	}
	return localLink.ReplaceAllFunc(text, func(match []byte) []byte {
		return []byte(strings.Replace(string(match), `"/`, `"`+html.EscapeString(c.basePath)+"/", 1))
	})
}

// redirect sends the browser to a path of the console.
func (c *console) redirect(w http.ResponseWriter, r *http.Request, to string) {
	http.Redirect(w, r, c.basePath+to, http.StatusSeeOther)
}

// serve routes a request. The proxy removes the base path, but a browser that reaches
// the server directly sends it.
func (c *console) serve(w http.ResponseWriter, r *http.Request) {
	if c.basePath != "" && strings.HasPrefix(r.URL.Path, c.basePath+"/") {
		if _, pattern := c.mux.Handler(r); pattern == "" || pattern == "GET /" {
			http.StripPrefix(c.basePath, c.mux).ServeHTTP(w, r)
			return
		}
	}
	c.mux.ServeHTTP(w, r)
}
