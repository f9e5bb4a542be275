// Package traffic measures how many requests fail during deployments. It deploys and
// rolls back an application with every strategy while simulated users request pages,
// upload files, read event streams and hold WebSockets open. It also measures how
// fast a rollback moves traffic.
package traffic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/net/websocket"
)

const (
	slowResponseTime = 200 * time.Millisecond
	streamDuration   = time.Second // how long an event stream or WebSocket stays open
	streamMessages   = 10          // per event stream or WebSocket
)

// headerHealthyFor is the response header with the time since the instance passed
// its first health check. Using a duration avoids comparing clocks.
const headerHealthyFor = "Healthy-For"

// newAppHandler returns the test application, which responds with version.
func newAppHandler(version string) http.Handler {
	var healthy atomic.Pointer[time.Time]
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) { healthy.CompareAndSwap(nil, new(time.Now())) })
	mux.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) {
		if since := healthy.Load(); since != nil {
			w.Header().Set(headerHealthyFor, fmt.Sprint(time.Since(*since).Nanoseconds(), "ns"))
		}
		io.WriteString(w, version)
	})
	mux.HandleFunc("GET /slow", func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(slowResponseTime) // simulated work
		io.WriteString(w, version)
	})
	mux.HandleFunc("POST /upload", func(w http.ResponseWriter, r *http.Request) {
		n, err := io.Copy(io.Discard, r.Body)
		if err != nil || n != r.ContentLength {
			http.Error(w, fmt.Sprintf("%d bytes of %d: %v", n, r.ContentLength, err), http.StatusBadRequest)
			return
		}
		io.WriteString(w, version)
	})
	mux.HandleFunc("GET /events", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		for i := range streamMessages {
			fmt.Fprintf(w, "data: %s %d\n\n", version, i)
			http.NewResponseController(w).Flush()
			time.Sleep(streamDuration / streamMessages)
		}
	})
	mux.Handle("GET /socket", websocket.Handler(func(c *websocket.Conn) { io.Copy(c, c) }))
	return mux
}

// Serve runs the test application. On SIGTERM, it returns without waiting for open
// requests, so any that the router did not drain fail.
func Serve(version string) error {
	server := &http.Server{Addr: os.Getenv("HOST") + ":" + os.Getenv("PORT"), Handler: newAppHandler(version)}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	defer context.AfterFunc(ctx, func() { server.Shutdown(context.Background()) })()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
