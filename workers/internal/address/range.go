package address

import (
	"fmt"
	"net/netip"
)

// ParseRange parses an IP address or a CIDR range.
func ParseRange(text string) (netip.Prefix, error) {
	if ip, err := netip.ParseAddr(text); err == nil {
		ip = ip.Unmap()
		return netip.PrefixFrom(ip, ip.BitLen()), nil
	}
	prefix, err := netip.ParsePrefix(text)
	if err != nil {
		return prefix, fmt.Errorf("%q is not an IP address or a range such as 10.0.0.0/8", text)
	}
	return prefix, nil
}
