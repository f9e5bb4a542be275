// Package address identifies networks that server-side programs should not
// connect to. It is for workers that call addresses taken from a definition.
package address

import (
	"net/netip"
	"slices"
)

// metadataPrefixes lists the cloud instance metadata addresses that are not
// link-local.
var metadataPrefixes = []netip.Prefix{
	netip.MustParsePrefix("100.100.100.200/32"),
	netip.MustParsePrefix("192.0.0.192/32"),
	netip.MustParsePrefix("168.63.129.16/32"),
	netip.MustParsePrefix("fd00:ec2::254/128"),
	netip.MustParsePrefix("fd20:ce::254/128"),
}

// reservedPrefixes lists the nonpublic networks that netip does not classify.
var reservedPrefixes = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"),
	netip.MustParsePrefix("100.64.0.0/10"),
	netip.MustParsePrefix("192.0.0.0/24"),
	netip.MustParsePrefix("198.18.0.0/15"),
	netip.MustParsePrefix("240.0.0.0/4"),
	netip.MustParsePrefix("fec0::/10"),
}

// Metadata reports whether ip is link-local or a cloud metadata address. A
// definition must never cause a request to such an address.
func Metadata(ip netip.Addr) bool {
	ip = Embedded(ip)
	return ip.IsLinkLocalUnicast() || ip.IsLinkLocalMulticast() || ip.IsInterfaceLocalMulticast() || inAnyPrefix(metadataPrefixes, ip)
}

// Public reports whether an address is on the internet.
func Public(ip netip.Addr) bool {
	ip = Embedded(ip)
	return !ip.IsLoopback() && !ip.IsPrivate() && !inAnyPrefix(reservedPrefixes, ip)
}

func inAnyPrefix(networks []netip.Prefix, ip netip.Addr) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(ip) })
}

var (
	nat64  = netip.MustParsePrefix("64:ff9b::/96")
	sixTo4 = netip.MustParsePrefix("2002::/16")
)

// Embedded returns the IPv4 address embedded in an IPv6 address, or else ip
// without its zone.
func Embedded(ip netip.Addr) netip.Addr {
	ip = ip.WithZone("").Unmap()
	b := ip.As16()
	switch {
	case nat64.Contains(ip):
		return netip.AddrFrom4([4]byte(b[12:16]))
	case sixTo4.Contains(ip):
		return netip.AddrFrom4([4]byte(b[2:6]))
	case ip.Is6() && netip.AddrFrom16(b).Is6() && [12]byte(b[:12]) == [12]byte{} && !ip.IsLoopback() && !ip.IsUnspecified():
		return netip.AddrFrom4([4]byte(b[12:16])) // the deprecated ::a.b.c.d
	}
	return ip
}
