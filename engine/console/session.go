package console

import (
	"errors"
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
	sessionCookie = "penstock"
	hostPrefix    = "__Host-"
)

// registerSessionRoutes registers the sign-in and sign-out handlers.
func (c *console) registerSessionRoutes() {
	c.mux.HandleFunc("GET /signin", func(w http.ResponseWriter, r *http.Request) { c.writeSignInPage(w, r, "", 0) })
	c.mux.HandleFunc("POST /signin", c.signIn)
	c.mux.HandleFunc("POST /signout", c.signOut)
	if c.provider != nil {
		c.mux.HandleFunc("GET /signin/oidc", c.redirectToProvider)
		c.mux.HandleFunc("GET "+callbackPath, c.handleOIDCCallback)
		c.mux.HandleFunc("POST /signin/device", c.handleDeviceAuth)
		c.mux.HandleFunc("POST /signin/device/token", c.handleDeviceToken)
	}
}

// signInBody is the data for the sign-in page: the path to return to and the OpenID
// provider, if any.
type signInBody struct{ To, Provider string }

func (c *console) writeSignInPage(w http.ResponseWriter, r *http.Request, message string, status int) {
	c.writePage(w, "", page{Name: "signin", Title: "Sign in", status: status, Refused: message, Body: signInBody{safeRedirectPath(r.FormValue("to")), c.provider.displayName()}})
}

func (c *console) signIn(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	if _, tooLarge := errors.AsType[*http.MaxBytesError](r.ParseForm()); tooLarge {
		c.writeSignInPage(w, r, "The form is too large. Paste only the token.", http.StatusRequestEntityTooLarge)
		return
	}
	secret, err := c.opts.SignIn(r.Context(), strings.TrimSpace(r.PostFormValue("token")), userAgent(r))
	if err != nil {
		c.writeSignInPage(w, r, toSentence(err.Error()), http.StatusUnauthorized)
		return
	}
	setCookie(w, isHTTPS(r), sessionCookie, secret, 0)
	c.redirect(w, r, safeRedirectPath(r.PostFormValue("to")))
}

// signOut ends the session in the engine and clears the cookie.
func (c *console) signOut(w http.ResponseWriter, r *http.Request) {
	if who, ok := c.authenticate(r); ok {
		v := &userRequest{Request: r, console: c, user: who}
		if _, err := v.callService(events.VerbEndSession, events.EndSession{Session: events.SessionID(cookieValue(r, sessionCookie))}); err != nil && httpStatusOf(err) != http.StatusNotFound {
			c.writePage(w, who.Name, errorPage(err)) // show the error, so that the user knows that the session is still active
			return
		}
	}
	setCookie(w, true, sessionCookie, "", -1)
	setCookie(w, false, sessionCookie, "", -1)
	c.redirect(w, r, "/signin")
}

func setCookie(w http.ResponseWriter, secure bool, name, value string, maxAge int) {
	if secure {
		name = hostPrefix + name
	}
	http.SetCookie(w, &http.Cookie{Name: name, Value: value, Path: "/", MaxAge: maxAge, HttpOnly: true, SameSite: http.SameSiteLaxMode, Secure: secure})
}

// isHTTPS reports whether the browser used HTTPS. Behind a proxy that terminates
// TLS, it relies on the Origin header of a form submission.
func isHTTPS(r *http.Request) bool {
	return r.TLS != nil || strings.HasPrefix(r.Header.Get("Origin"), "https://")
}

// cookieValue returns the value of the named cookie, with or without hostPrefix, or
// "".
func cookieValue(r *http.Request, name string) string {
	for _, name := range []string{hostPrefix + name, name} {
		if got, err := r.Cookie(name); err == nil {
			return got.Value
		}
	}
	return ""
}

// maxUserAgentBytes is the length at which the User-Agent header is truncated.
const maxUserAgentBytes = 200

// userAgent returns the request's User-Agent header as truncated, valid UTF-8.
func userAgent(r *http.Request) string {
	text := strings.ToValidUTF8(r.UserAgent(), "")
	return strings.ToValidUTF8(text[:min(len(text), maxUserAgentBytes)], "")
}

// authenticate returns the signed-in principal. Only users and administrators can
// use the console.
func (c *console) authenticate(r *http.Request) (service.Principal, bool) {
	token := cookieValue(r, sessionCookie)
	p, ok := c.opts.Authenticate(token)
	return service.Principal{Kind: p.Kind, Name: p.Name, Via: "console"}, ok && token != "" && slices.Contains([]string{bus.KindUser, bus.KindAdmin}, p.Kind)
}

// requireSignIn calls handler for signed-in users and asks all others to sign in.
func (c *console) requireSignIn(handler func(http.ResponseWriter, *userRequest)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		who, ok := c.authenticate(r)
		switch {
		case ok:
			handler(w, &userRequest{Request: r, console: c, user: who})
		case strings.Contains(r.Header.Get("Accept"), "text/event-stream"):
			http.Error(w, "sign in first", http.StatusUnauthorized)
		case r.Method == http.MethodGet:
			c.redirect(w, r, "/signin?to="+url.QueryEscape(r.URL.RequestURI()))
		default:
			c.writeSignInPage(w, r, "Your session has ended, so nothing was changed. Sign in and try again.", http.StatusUnauthorized)
		}
	}
}

// safeRedirectPath returns to if it is a path on this server, and "/" otherwise. It
// prevents open redirects after sign-in.
func safeRedirectPath(to string) string {
	u, err := url.Parse(to)
	if err != nil || u.IsAbs() || u.Host != "" || !strings.HasPrefix(u.Path, "/") || strings.HasPrefix(u.Path, "//") || strings.Contains(to, `\`) {
		return "/"
	}
	return u.RequestURI()
}
