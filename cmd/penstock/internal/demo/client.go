package demo

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"sync"
	"time"
)

// loadClient continuously sends requests to the production service and counts the
// responses.
type loadClient struct {
	stop context.CancelFunc
	wg   sync.WaitGroup

	mu     sync.Mutex
	counts requestCounts
}

// requestCounts summarizes the requests that a loadClient has sent.
type requestCounts struct {
	sent, failed int
	versions     map[string]int // number of responses from each version
	lastError    string         // error of the last failed request
}

const (
	requestInterval   = 100 * time.Millisecond // between requests on one connection
	clientConnections = 24                     // enough that slow responses do not stop the traffic
)

// startLoadClient starts sending requests to url.
func startLoadClient(url string) *loadClient {
	ctx, stop := context.WithCancel(context.Background())
	c := &loadClient{stop: stop, counts: requestCounts{versions: map[string]int{}}}
	for range clientConnections {
		c.wg.Go(func() { c.sendRequests(ctx, url) })
	}
	return c
}

func (c *loadClient) sendRequests(ctx context.Context, url string) {
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	for tick := time.NewTicker(requestInterval); ; {
		select {
		case <-ctx.Done():
			tick.Stop()
			return
		case <-tick.C:
		}
		// The request ignores ctx so that stopping the client does not count as a failure.
		version, err := fetchVersion(client, url)
		c.mu.Lock()
		c.counts.sent++
		if err != nil {
			c.counts.failed++
			c.counts.lastError = err.Error()
		} else {
			c.counts.versions[version]++
		}
		c.mu.Unlock()
	}
}

// fetchVersion requests url and returns the version that responded.
func fetchVersion(client *http.Client, url string) (string, error) {
	resp, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return "", err
	}
	version, _, ok := strings.Cut(string(body), ":")
	if resp.StatusCode != http.StatusOK || !ok {
		return "", fmt.Errorf("%s: %.100s", resp.Status, body)
	}
	return version, nil
}

// snapshot returns a copy of the current counts.
func (c *loadClient) snapshot() requestCounts {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := c.counts
	out.versions = maps.Clone(c.counts.versions)
	return out
}

// close stops the client and returns the final counts.
func (c *loadClient) close() requestCounts {
	c.stop()
	c.wg.Wait()
	return c.snapshot()
}
