package notify

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/internal/address"
)

// guard decides which addresses may be contacted. It checks the resolved address just
// before connecting, so DNS rebinding, redirects and unusual address spellings cannot
// bypass it.
type guard struct {
	private bool     // loopback, private networks and every port are allowed
	hosts   []string // lowercase hosts treated as if private were set; HOST:PORT covers only that port
}

// allowsPrivate reports whether private addresses are allowed for host. port is "" if unknown.
func (g *guard) allowsPrivate(host, port string) bool {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	return g.private || slices.ContainsFunc(g.hosts, func(entry string) bool {
		name, only, err := net.SplitHostPort(entry)
		if err != nil {
			return strings.Trim(entry, "[]") == host
		}
		return name == host && (port == "" || port == only)
	})
}

func newGuard(private bool, hosts []string) *guard {
	g := &guard{private: private}
	for _, h := range hosts {
		if h = strings.ToLower(strings.TrimSpace(h)); h != "" {
			g.hosts = append(g.hosts, h)
		}
	}
	return g
}

// deniedError explains which address is blocked and why.
type deniedError struct{ text string }

func (e *deniedError) Error() string { return e.text }

// allowHint tells the user how to allow a blocked address.
const allowHint = "to allow it, add the host to PENSTOCK_NOTIFY_ALLOW_HOSTS (comma-separated HOST or HOST:PORT) or set PENSTOCK_NOTIFY_ALLOW_PRIVATE=1 on the worker"

// dial connects to address ("host:port") if both the host and the port are allowed.
func (g *guard) dial(ctx context.Context, network, address string, ports ...string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	inside := g.allowsPrivate(host, port)
	if !inside && !slices.Contains(ports, port) {
		return nil, &deniedError{fmt.Sprintf("port %s of %s is not allowed, only %s; %s", port, host, render.Or(ports), allowHint)}
	}
	d := &net.Dialer{Timeout: 10 * time.Second, Control: func(_, address string, _ syscall.RawConn) error {
		return checkAddress(address, inside)
	}}
	return d.DialContext(ctx, network, address)
}

// check resolves host and returns an error unless all of its addresses are allowed. It
// is for libraries that open their own connections. Unlike dial, it cannot stop the
// name from resolving differently when the library connects.
func (g *guard) check(ctx context.Context, host string) error {
	inside := g.allowsPrivate(host, "")
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return err
	}
	for _, a := range addrs {
		if err := checkIP(a, inside); err != nil {
			return err
		}
	}
	return nil
}

func checkAddress(address string, inside bool) error {
	ap, err := netip.ParseAddrPort(address)
	if err != nil {
		return &deniedError{fmt.Sprintf("%s is not a valid address", address)}
	}
	return checkIP(ap.Addr(), inside)
}

func checkIP(ip netip.Addr, inside bool) error {
	ip = address.Embedded(ip)
	switch {
	case address.Metadata(ip):
		return &deniedError{fmt.Sprintf("address %s is blocked: it is a link-local or cloud metadata address", ip)}
	case ip.IsMulticast(), ip.IsUnspecified() && !inside:
		return &deniedError{fmt.Sprintf("address %s is not a valid destination", ip)}
	case !inside && !address.Public(ip):
		return &deniedError{fmt.Sprintf("address %s is not public; %s", ip, allowHint)}
	}
	return nil
}

// deniedReason returns the reason and true if err comes from a guard.
func deniedReason(err error) (string, bool) {
	if e, ok := errors.AsType[*deniedError](err); ok {
		return e.text, true
	}
	return "", false
}
