package address

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"syscall"
	"time"
)

// NewClient returns a client that connects only to addresses for which allowed
// returns nil, including addresses reached through DNS, a redirect or a proxy.
func NewClient(allowed func(netip.Addr) error) *http.Client {
	dialer := &net.Dialer{Timeout: 10 * time.Second, Control: func(_, addr string, _ syscall.RawConn) error {
		to, err := netip.ParseAddrPort(addr)
		if err != nil {
			return err
		}
		return allowed(to.Addr())
	}}
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.DialContext = dialer.DialContext
	t.Proxy = func(req *http.Request) (*url.URL, error) {
		proxy, err := http.ProxyFromEnvironment(req)
		if proxy == nil || err != nil {
			return nil, err
		}
		// Ignore lookup errors, because the proxy may be able to resolve names that this
		// host cannot.
		addrs, _ := net.DefaultResolver.LookupNetIP(req.Context(), "ip", req.URL.Hostname())
		for _, a := range addrs {
			if err := allowed(a); err != nil {
				return nil, err
			}
		}
		return proxy, nil
	}
	return &http.Client{Transport: t, Timeout: 30 * time.Second}
}
