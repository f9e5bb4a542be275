package notify

import (
	"net/netip"
	"testing"
)

// These addresses are checked without dialing, so that a broken guard cannot send
// traffic to them.
func TestCheckIP(t *testing.T) {
	for _, c := range []struct {
		addresses            []string
		byDefault, withOptIn bool // whether they are allowed
	}{
		{[]string{"93.184.216.34", "2606:2800:220:1::1"}, true, true},
		{[]string{"127.0.0.1", "::1", "::ffff:127.0.0.1", "::ffff:10.0.0.1", "10.1.2.3", "100.64.0.1", "fd00::1", "64:ff9b::7f00:1", "2002:7f00:1::", "0.0.0.0"}, false, true},
		{[]string{"169.254.169.254", "fe80::1%lo", "::ffff:169.254.1.1", "fd00:ec2::254", "100.100.100.200"}, false, false},
	} {
		for _, address := range c.addresses {
			ip := netip.MustParseAddr(address)
			if byDefault, withOptIn := checkIP(ip, false) == nil, checkIP(ip, true) == nil; byDefault != c.byDefault || withOptIn != c.withOptIn {
				t.Errorf("%s: allowed by default %t and with the opt-in %t, want %t and %t", address, byDefault, withOptIn, c.byDefault, c.withOptIn)
			}
		}
	}
}
