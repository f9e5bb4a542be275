package local

import (
	"context"
	"crypto/rand"
	"net/http"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// routingRules can choose a request's backend before the weights apply.
type routingRules struct {
	sticky        bool         // route each client to the same instance
	previewHeader string       // a request with this header
	previewValue  string       // and this value
	previewGroup  deploy.Group // goes to this group, even if its weight is 0
	proxies       proxyTrust
}

// cookieInstance names the instance that a session belongs to. Its value is the
// backend's ID, a dot, and a random session ID.
const cookieInstance = "penstock_instance"

// stickySession returns the parts of a request's sticky cookie. The cookies of earlier
// releases have no session ID.
func stickySession(req *http.Request) (backendID, sessionID string) {
	if cookie, err := req.Cookie(cookieInstance); err == nil {
		backendID, sessionID, _ = strings.Cut(cookie.Value, ".")
	}
	return backendID, sessionID
}

// probeGroupKey is the context key for the group that must serve one of the
// router's own probes.
type probeGroupKey struct{}

// choose returns the backend that the request asks for, or nil if there is none. With
// routeWeighted, the caller draws one. serving matches the backends that get traffic;
// up also matches those that do not get any yet.
func (u *routingRules) choose(req *http.Request, list []*backend, serving, up func(*backend) bool) (b *backend, by route) {
	first := func(ok func(*backend) bool) *backend {
		if i := slices.IndexFunc(list, ok); i >= 0 {
			return list[i]
		}
		return nil
	}
	if wanted, ok := req.Context().Value(probeGroupKey{}).(deploy.Group); ok {
		return first(func(b *backend) bool { return up(b) && b.group == wanted }), routeDirect
	}
	if u.previewHeader != "" && req.Header.Get(u.previewHeader) == u.previewValue {
		if b := first(func(b *backend) bool { return up(b) && b.group == u.previewGroup }); b != nil {
			return b, routeDirect
		}
	}
	if !u.sticky {
		return nil, routeWeighted
	}
	id, _ := stickySession(req)
	if b = first(func(b *backend) bool { return serving(b) && b.id == id }); b != nil {
		return b, routePinned
	}
	return nil, routeWeighted
}

// setRules applies a release's routing settings. beside is the group of the new version
// if it runs alongside the live one.
func (r *router) setRules(set deploy.Settings, beside deploy.Group) {
	rules := &routingRules{sticky: set.Sticky, previewGroup: beside, proxies: newProxyTrust(set.TrustedProxies)}
	if beside != "" {
		rules.previewHeader, rules.previewValue = cutHeader(set.Preview)
	}
	r.rules.Store(rules)
}

// cutHeader splits a header such as "X-Preview: yes" into name and value.
func cutHeader(text string) (name, value string) {
	name, value, _ = strings.Cut(text, ":")
	return strings.TrimSpace(name), strings.TrimSpace(value)
}

// setStickyCookie pins the client to b if sessions are sticky.
func (r *router) setStickyCookie(resp *http.Response, b *backend) {
	if !r.rules.Load().sticky {
		return
	}
	if id, _ := stickySession(resp.Request); id == b.id {
		return
	}
	resp.Header.Add("Set-Cookie", (&http.Cookie{Name: cookieInstance, Value: b.id + "." + rand.Text()[:10], Path: "/", HttpOnly: true, SameSite: http.SameSiteLaxMode}).String())
}

// detectProbe reports whether req is one of the router's own probes. If so, the
// returned request has the group that must serve it in its context.
func (r *router) detectProbe(req *http.Request) (bool, *http.Request) {
	wanted, own := strings.CutPrefix(req.Header.Get(headerVerify), r.verifyToken)
	req.Header.Del(headerVerify)
	if own {
		req = req.WithContext(context.WithValue(req.Context(), probeGroupKey{}, deploy.Group(wanted)))
	}
	return own, req
}
