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

// switchTimes holds how long it took until the restored version served all traffic.
type switchTimes struct {
	sinceHealthy time.Duration // measured from the first passed health check of any restored instance
	total        time.Duration // measured from the start of the rollback
}

// switchLog records the responses that the clients received.
type switchLog struct {
	mu           sync.Mutex
	firstHealthy time.Time
	firstGood    time.Time // when the first response of the good version arrived
	lastOther    time.Time // send time of the last request that failed or reached the bad version
	lastGood     time.Time // send time of the last request that reached the good version
}

// measureSwitch sends requests to address while change replaces the bad version. The
// clients keep their connections and cookies, and half of them request the preview.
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
		time.Sleep(5 * switchInterval) // let every client send more requests
	}
	done.Store(true)
	clients.Wait()
	switch {
	case err != nil:
		return switchTimes{}, err
	case seen.firstHealthy.IsZero() || seen.firstGood.Before(began) || !seen.lastGood.After(seen.lastOther):
		return switchTimes{}, errors.New("the traffic did not move from the bad version to the good one")
	}
	end := seen.firstGood
	if seen.lastOther.After(end) {
		end = seen.lastOther
	}
	return switchTimes{sinceHealthy: end.Sub(seen.firstHealthy), total: end.Sub(began)}, nil
}

func (l *switchLog) request(ctx context.Context, client *http.Client, address string, preview bool) {
	sent := time.Now()
	version, healthyFor := fetchVersion(ctx, client, address, preview)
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
	// Estimate when the instance became healthy. Response latency can only make an
	// estimate later, so keep the earliest one.
	if at := received.Add(-healthyFor); healthyFor > 0 && (l.firstHealthy.IsZero() || at.Before(l.firstHealthy)) {
		l.firstHealthy = at
	}
}

// fetchVersion returns the version that responded, or "", and how long that instance
// has been healthy.
func fetchVersion(ctx context.Context, client *http.Client, address string, preview bool) (version string, healthyFor time.Duration) {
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
	healthyFor, _ = time.ParseDuration(resp.Header.Get(headerHealthyFor)) // the header is absent before the first health check
	return string(body), healthyFor
}

// The baseline uses the same health check settings as the local and docker targets.
const (
	baselineChecks        = 3
	baselineCheckInterval = 100 * time.Millisecond
)

// measureBaseline times a bare reverse proxy that switches its backend as soon as
// the good version passes the same health checks as on a real target.
func measureBaseline(ctx context.Context) (switchTimes, error) {
	var backend atomic.Pointer[url.URL]
	transport := &http.Transport{MaxIdleConnsPerHost: switchClients}
	defer transport.CloseIdleConnections()
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(backend.Load()) }, Transport: transport, ErrorLog: log.New(io.Discard, "", 0)}
	var addresses []*url.URL
	for _, h := range []http.Handler{newAppHandler(badVersion), newAppHandler(goodVersion), proxy} {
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
		for i := range baselineChecks {
			if i > 0 {
				time.Sleep(baselineCheckInterval)
			}
			fetchVersion(ctx, &http.Client{Transport: transport}, good.String()+"/healthz", false)
		}
		backend.Store(good)
		return ctx.Err()
	})
}
