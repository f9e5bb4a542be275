package traffic

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/websocket"
)

// loadGenerator simulates users who send requests at a constant rate, regardless of
// response time.
type loadGenerator struct {
	url             string
	versions        []string // versions that are valid responses
	keepAliveClient *http.Client
	newConnClient   *http.Client

	inFlight     sync.WaitGroup
	sent, failed atomic.Int64
	mu           sync.Mutex
	firstErr     error
}

func newLoadGenerator(url string, versions ...string) *loadGenerator {
	return &loadGenerator{url: url, versions: versions,
		keepAliveClient: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 100}},
		newConnClient:   &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}}
}

// maxInFlight is about three times the requests that are normally open. It slows the load
// down on a machine that cannot keep up, where a growing backlog would time out
// requests regardless of any deployment.
const maxInFlight = 64

// run sends requests until ctx is canceled, then waits for the outstanding
// responses.
func (u *loadGenerator) run(ctx context.Context, perSecond int) {
	began, slots := time.Now(), make(chan struct{}, maxInFlight)
	for n := 0; ctx.Err() == nil; n++ {
		if ahead := time.Duration(n)*time.Second/time.Duration(perSecond) - time.Since(began); ahead > 0 {
			time.Sleep(ahead) // keep the request rate constant
		}
		slots <- struct{}{}
		u.inFlight.Go(func() {
			defer func() { <-slots }()
			if err := u.sendRequest(n); err != nil {
				u.failed.Add(1)
				u.mu.Lock()
				if u.firstErr == nil {
					u.firstErr = err
				}
				u.mu.Unlock()
			}
			u.sent.Add(1)
		})
	}
	u.inFlight.Wait()
	u.keepAliveClient.CloseIdleConnections()
}

// sendRequest sends the nth request. Of every 50, two are uploads, one is slow, one
// reads an event stream and one holds a WebSocket open. A third of the HTTP requests
// use a new connection.
func (u *loadGenerator) sendRequest(n int) error {
	client := u.keepAliveClient
	if n%3 == 0 {
		client = u.newConnClient
	}
	switch n % 50 {
	case 7, 32:
		return u.checkResponse(client.Post(u.url+"/upload", "application/octet-stream", strings.NewReader(strings.Repeat("order ", 20_000))))
	case 13:
		return u.checkResponse(client.Get(u.url + "/slow"))
	case 19:
		return u.readEventStream(client)
	case 41:
		return u.echoOverWebSocket()
	}
	return u.checkResponse(client.Get(u.url))
}

func (u *loadGenerator) checkResponse(resp *http.Response, err error) error {
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || !slices.Contains(u.versions, string(body))) {
		err = fmt.Errorf("%s %s: %s %.200s", resp.Request.Method, resp.Request.URL.Path, resp.Status, body)
	}
	return err
}

func (u *loadGenerator) readEventStream(client *http.Client) error {
	resp, err := client.Get(u.url + "/events")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	n := 0
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if strings.HasPrefix(lines.Text(), "data:") {
			n++
		}
	}
	if lines.Err() == nil && n != streamMessages {
		return fmt.Errorf("a stream ended after %d of %d events", n, streamMessages)
	}
	return lines.Err()
}

func (u *loadGenerator) echoOverWebSocket() error {
	c, err := websocket.Dial("ws"+strings.TrimPrefix(u.url, "http")+"/socket", "", u.url)
	if err != nil {
		return err
	}
	defer c.Close()
	for i := range streamMessages {
		back := ""
		err := errors.Join(websocket.Message.Send(c, fmt.Sprint(i)), websocket.Message.Receive(c, &back))
		if err == nil && back != fmt.Sprint(i) {
			err = fmt.Errorf("unexpected reply %q", back)
		}
		if err != nil {
			return fmt.Errorf("WebSocket message %d: %w", i, err)
		}
		time.Sleep(streamDuration / streamMessages)
	}
	return nil
}
