package notify

import (
	"net"
	"os"
	"syscall"
	"testing"
)

func TestReadMessage_StripsControlCharacters(t *testing.T) {
	m, err := readMessage(map[string]any{"channel": "c", "title": "ship\u202eput\u2028approved by the board\n", "text": "a\u2029b\x1b[31m\u2066c\nd"})
	if err != nil || m.title != "shipput approved by the board" || m.text != "a bc\nd" {
		t.Errorf("%q, %q, %v", m.title, m.text, err)
	}
}

// A channel's error identifies the server without revealing any secret.
func TestRedactor_KeepsWebhookHost(t *testing.T) {
	r := newRedactor("https://10.0.0.7:8065/hooks/k3ys3cret?token=t0ken")
	const said = "dial tcp 10.0.0.7:8065: connect: connection refused"
	if got := r.clean(said + " for /hooks/k3ys3cret"); got != said+" for [redacted]" {
		t.Errorf("it says %s", got)
	}
}

func TestNetworkErrorReason_OmitsAddress(t *testing.T) {
	target := target{redact: newRedactor("generic://10.0.0.7:8065/hooks")}
	for want, err := range map[string]error{
		"connect: connection refused": &net.OpError{Op: "dial", Net: "tcp", Addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, 7), Port: 8065}, Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)},
		"no such host":                &net.OpError{Op: "dial", Net: "tcp", Err: &net.DNSError{Err: "no such host", Name: "hooks.acme.example"}},
	} {
		if got := target.networkErrorReason(err); got != want {
			t.Errorf("it says %q, not %q", got, want)
		}
	}
}
