package local

import (
	"math/rand/v2"
	"net"
	"strconv"
)

// Free ports are chosen below the ephemeral range, which outgoing connections use
// constantly.
const (
	lowestPort  = 20000
	highestPort = 32000
)

// listen listens on a port of a local address, or on a free port if port is 0.
func listen(host string, port int) (net.Listener, error) {
	on := func(port int) (net.Listener, error) {
		return net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port)))
	}
	if port != 0 {
		return on(port)
	}
	for range 50 {
		if l, err := on(lowestPort + rand.IntN(highestPort-lowestPort)); err == nil {
			return l, nil
		}
	}
	return on(0)
}

// freePort finds a port for an instance. Another process may take it first; the caller
// checks that with portTaken.
func freePort() (int, error) {
	l, err := listen(loopbackHost, 0)
	if err != nil {
		return 0, err
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port, nil
}

// portTaken reports whether a process is listening on port.
func portTaken(port int) bool {
	l, err := net.Listen("tcp", loopback(port))
	if err != nil {
		return true
	}
	l.Close()
	return false
}
