package local

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"

	ipaddress "github.com/penstock-cd/penstock/workers/internal/address"
)

// proxyTrust decides whose forwarding headers reach the application.
type proxyTrust struct {
	configured bool // otherwise only loopback is trusted
	ranges     []netip.Prefix
}

func newProxyTrust(proxies []string) proxyTrust {
	t := proxyTrust{configured: proxies != nil}
	for _, proxy := range proxies {
		if r, err := ipaddress.ParseRange(proxy); err == nil { // the settings were validated
			t.ranges = append(t.ranges, r)
		}
	}
	return t
}

func (t proxyTrust) trusts(peer netip.Addr) bool {
	if !t.configured {
		return peer.IsLoopback()
	}
	return slices.ContainsFunc(t.ranges, func(r netip.Prefix) bool { return r.Contains(peer) })
}

// clientAddress returns the IP address of a request's client, or the chain of addresses
// that a trusted proxy reports.
func (t proxyTrust) clientAddress(req *http.Request) string {
	remote, _ := netip.ParseAddrPort(req.RemoteAddr) // the listener is TCP
	peer := remote.Addr().Unmap().WithZone("")
	if chain := req.Header["X-Forwarded-For"]; len(chain) > 0 && t.trusts(peer) {
		return strings.Join(chain, ",")
	}
	return peer.String()
}

// setForwardedHeaders describes the client of in to the application. ReverseProxy has
// already removed Forwarded and X-Forwarded-For, -Host and -Proto from out.
func (t proxyTrust) setForwardedHeaders(out http.Header, in *http.Request) {
	remote, _ := netip.ParseAddrPort(in.RemoteAddr) // the listener is TCP
	peer := remote.Addr().Unmap().WithZone("")
	chain := peer.String()
	out["X-Forwarded-Host"], out["X-Forwarded-Proto"] = []string{in.Host}, []string{"http"}
	if t.trusts(peer) {
		if earlier := in.Header["X-Forwarded-For"]; len(earlier) > 0 {
			chain = strings.Join(earlier, ", ") + ", " + chain
		}
		for _, name := range [...]string{"Forwarded", "X-Forwarded-Host", "X-Forwarded-Proto"} {
			if values := in.Header[name]; len(values) > 0 {
				out[name] = values
			}
		}
	} else {
		for name := range out {
			if t.isForgeable(name) {
				delete(out, name)
			}
		}
	}
	out["X-Forwarded-For"] = []string{chain}
}

// isForgeable reports whether a header from an untrusted client must be removed.
// Without trustedProxies, headers that the router does not set itself pass through,
// because applications behind an unlisted proxy depend on them.
func (t proxyTrust) isForgeable(name string) bool {
	plain := strings.ReplaceAll(name, "_", "-") // CGI and WSGI servers treat the two alike
	if plain != name {
		plain = http.CanonicalHeaderKey(plain)
	}
	switch plain {
	case "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto":
		return plain != name
	}
	return t.configured && (plain == "X-Real-Ip" || strings.HasPrefix(plain, "X-Forwarded-"))
}
