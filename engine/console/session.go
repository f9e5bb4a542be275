package console

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// The session's secret is stored under the name sessionCookie. Over HTTPS the name
// gets hostPrefix, so that browsers accept it only from this host.
const (
	cookie     = "penstock"
	hostPrefix = "__Host-"
)

// registerSessionRoutes registers the sign-in and sign-out handlers.
func (c *console) sessions() {
	c.mux.HandleFunc("GET /signin", func(w http.ResponseWriter, r *http.Request) { c.signInPage(w, r, "", 0) })
	c.mux.HandleFunc("POST /signin", c.signIn)
	c.mux.HandleFunc("POST /signout", c.signOut)
	if c.provider != nil {
		c.mux.HandleFunc("GET /signin/oidc", c.toProvider)
		c.mux.HandleFunc("GET "+callback, c.fromProvider)
		c.mux.HandleFunc("POST /signin/device", c.device)
		c.mux.HandleFunc("POST /signin/device/token", c.deviceToken)
	}
}

// signInBody is the data for the sign-in page: the path to return to and the OpenID
// provider, if any.
type signInBody struct{ To, Provider string }

func (c *console) signInPage(w http.ResponseWriter, r *http.Request, refused string, status int) {
	c.write(w, "", page{Name: "signin", Title: "Sign in", status: status, Refused: refused, Body: signInBody{ownPath(r.FormValue("to")), c.provider.host()}})
}

func (c *console) signIn(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	secret, err := c.o.SignIn(r.Context(), strings.TrimSpace(r.PostFormValue("token")), agent(r))
	if err != nil {
		c.signInPage(w, r, sentence(err.Error()), http.StatusUnauthorized)
		return
	}
	setCookie(w, secure(r), cookie, secret, 0)
	http.Redirect(w, r, ownPath(r.PostFormValue("to")), http.StatusSeeOther)
}

// signOut ends the session in the engine and clears the cookie.
func (c *console) signOut(w http.ResponseWriter, r *http.Request) {
	if who, ok := c.visitor(r); ok {
		v := &visit{Request: r, c: c, who: who}
		if _, err := v.tell(events.VerbEndSession, events.EndSession{Session: events.SessionID(cookieOf(r, cookie))}); err != nil && statusOf(err) != http.StatusNotFound {
			c.write(w, who.Name, failed(err)) // otherwise the user would leave while still signed in
			return
		}
	}
	setCookie(w, true, cookie, "", -1)
	setCookie(w, false, cookie, "", -1)
	http.Redirect(w, r, "/signin", http.StatusSeeOther)
}

func setCookie(w http.ResponseWriter, secure bool, name, value string, maxAge int) {
	if secure {
		name = hostPrefix + name
	}
	http.SetCookie(w, &http.Cookie{Name: name, Value: value, Path: "/", MaxAge: maxAge, HttpOnly: true, SameSite: http.SameSiteLaxMode, Secure: secure})
}

// isHTTPS reports whether the browser used HTTPS. Behind a proxy that terminates
// TLS, it relies on the Origin header of a form submission.
func secure(r *http.Request) bool {
	return r.TLS != nil || strings.HasPrefix(r.Header.Get("Origin"), "https://")
}

// cookieValue returns the value of the named cookie, with or without hostPrefix, or
// "".
func cookieOf(r *http.Request, name string) string {
	for _, name := range []string{hostPrefix + name, name} {
		if got, err := r.Cookie(name); err == nil {
			return got.Value
		}
	}
	return ""
}

// maxUserAgentBytes is the length at which the User-Agent header is truncated.
const maxAgent = 200

// userAgent returns the request's User-Agent header as truncated, valid UTF-8.
func agent(r *http.Request) string {
	text := strings.ToValidUTF8(r.UserAgent(), "")
	return strings.ToValidUTF8(text[:min(len(text), maxAgent)], "")
}

// authenticate returns the signed-in principal. Only users and administrators can
// use the console.
func (c *console) visitor(r *http.Request) (service.Principal, bool) {
	token := cookieOf(r, cookie)
	p, ok := c.o.Authenticate(token)
	return service.Principal{Kind: p.Kind, Name: p.Name, Via: "console"}, ok && token != "" && slices.Contains([]string{bus.KindUser, bus.KindAdmin}, p.Kind)
}

// requireSignIn calls handler for signed-in users and asks all others to sign in.
func (c *console) visited(answer func(http.ResponseWriter, *visit)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		who, ok := c.visitor(r)
		switch {
		case ok:
			answer(w, &visit{Request: r, c: c, who: who})
		case strings.Contains(r.Header.Get("Accept"), "text/event-stream"):
			http.Error(w, "sign in first", http.StatusUnauthorized)
		case r.Method == http.MethodGet:
			http.Redirect(w, r, "/signin?to="+url.QueryEscape(r.URL.RequestURI()), http.StatusSeeOther)
		default:
			c.signInPage(w, r, "Your session has ended, so nothing was changed. Sign in and try again.", http.StatusUnauthorized)
		}
	}
}

// safeRedirectPath returns to if it is a path on this server, and "/" otherwise. It
// prevents open redirects after sign-in.
func ownPath(to string) string {
	u, err := url.Parse(to)
	if err != nil || u.IsAbs() || u.Host != "" || !strings.HasPrefix(u.Path, "/") || strings.HasPrefix(u.Path, "//") || strings.Contains(to, `\`) {
		return "/"
	}
	return u.RequestURI()
}
