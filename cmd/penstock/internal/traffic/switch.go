package traffic

import (
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"time"
)

const (
	goodVersion, badVersion = "v1", "v2"
	headerPreview           = "X-Preview"

	switchClients  = 10
	switchInterval = 20 * time.Millisecond // between the requests of one client
)

// switchTimes say how long it took until the good version served all traffic.
type switchTimes struct {
	sinceHealthy time.Duration // from the first health check that any of its instances passed
	total        time.Duration // from the start of the change
}

// switchLog collects what the clients saw.
type switchLog struct {
	mu        sync.Mutex
	healthy   time.Time
	firstGood time.Time // when the first response of the good version arrived
	lastOther time.Time // when the last request was sent that failed or reached the bad version
	lastGood  time.Time // likewise, for the good version
}

// measureSwitch loads an address while change replaces the bad version. The clients
// keep their connections and cookies, and half of them ask for the preview.
func measureSwitch(ctx context.Context, address string, change func() error) (switchTimes, error) {
	var seen switchLog
	var started, clients sync.WaitGroup
	var done atomic.Bool
	for i := range switchClients {
		started.Add(1)
		clients.Go(func() {
			jar, _ := cookiejar.New(nil) // never fails
			client := &http.Client{Jar: jar, Transport: &http.Transport{}, Timeout: 30 * time.Second}
			defer client.CloseIdleConnections()
			seen.request(ctx, client, address, i%2 == 0)
			started.Done()
			time.Sleep(switchInterval * time.Duration(i) / switchClients) // spreads the clients out
			for tick := time.Tick(switchInterval); !done.Load(); <-tick {
				seen.request(ctx, client, address, i%2 == 0)
			}
		})
	}
	started.Wait()
	began := time.Now()
	err := change()
	if err == nil {
		time.Sleep(5 * switchInterval) // every client asks again
	}
	done.Store(true)
	clients.Wait()
	switch {
	case err != nil:
		return switchTimes{}, err
	case seen.healthy.IsZero() || seen.firstGood.Before(began) || !seen.lastGood.After(seen.lastOther):
		return switchTimes{}, errors.New("the traffic did not move from the bad version to the good one")
	}
	end := seen.firstGood
	if seen.lastOther.After(end) {
		end = seen.lastOther
	}
	return switchTimes{sinceHealthy: end.Sub(seen.healthy), total: end.Sub(began)}, nil
}

func (l *switchLog) request(ctx context.Context, client *http.Client, address string, preview bool) {
	sent := time.Now()
	version, healthyFor := get(ctx, client, address, preview)
	received := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if version != goodVersion {
		if sent.After(l.lastOther) {
			l.lastOther = sent
		}
		return
	}
	if l.lastGood = sent; l.firstGood.IsZero() {
		l.firstGood = received
	}
	// The delay of a response makes this estimate late, so the earliest is the best.
	if at := received.Add(-healthyFor); healthyFor > 0 && (l.healthy.IsZero() || at.Before(l.healthy)) {
		l.healthy = at
	}
}

// get returns the version that responded, or "", and how long that instance has been healthy.
func get(ctx context.Context, client *http.Client, address string, preview bool) (version string, healthyFor time.Duration) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return "", 0
	}
	if preview {
		req.Header.Set(headerPreview, "yes")
	}
	resp, err := client.Do(req)
	if err != nil {
		return "", 0
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return "", 0
	}
	healthyFor, _ = time.ParseDuration(resp.Header.Get(headerHealthyFor)) // missing before the first health check
	return string(body), healthyFor
}

// The health policy of the targets local and docker.
const (
	floorChecks        = 3
	floorCheckInterval = 100 * time.Millisecond
)

// measureFloor times a bare reverse proxy that changes its backend as soon as the
// good version has passed the same health checks as on a target.
func measureFloor(ctx context.Context) (switchTimes, error) {
	var backend atomic.Pointer[url.URL]
	transport := &http.Transport{MaxIdleConnsPerHost: switchClients}
	defer transport.CloseIdleConnections()
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(backend.Load()) }, Transport: transport, ErrorLog: log.New(io.Discard, "", 0)}
	var addresses []*url.URL
	for _, h := range []http.Handler{handler(badVersion), handler(goodVersion), proxy} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return switchTimes{}, err
		}
		server := &http.Server{Handler: h}
		defer server.Close()
		go server.Serve(l)
		addresses = append(addresses, &url.URL{Scheme: "http", Host: l.Addr().String()})
	}
	bad, good, front := addresses[0], addresses[1], addresses[2]
	backend.Store(bad)
	return measureSwitch(ctx, front.String(), func() error {
		for i := range floorChecks {
			if i > 0 {
				time.Sleep(floorCheckInterval)
			}
			get(ctx, &http.Client{Transport: transport}, good.String()+"/healthz", false)
		}
		backend.Store(good)
		return ctx.Err()
	})
}
