// Package traffic measures how many requests fail while an application changes
// its version: it deploys one by every strategy, forward and back, while users
// ask for pages, upload, follow events and keep sockets open. It also measures how
// fast a rollback moves the traffic.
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
	slowTime   = 200 * time.Millisecond // of a slow answer
	streamTime = time.Second            // of a stream of events, and of a socket
	streamSize = 10                     // events of a stream, and messages on a socket
)

// headerHealthyFor says how long ago the instance passed its first health check. A
// duration needs no common clock.
const headerHealthyFor = "Healthy-For"

// handler is the application: version is its response.
func handler(version string) http.Handler {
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
		time.Sleep(slowTime) // its work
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
		for i := range streamSize {
			fmt.Fprintf(w, "data: %s %d\n\n", version, i)
			http.NewResponseController(w).Flush()
			time.Sleep(streamTime / streamSize)
		}
	})
	mux.Handle("GET /socket", websocket.Handler(func(c *websocket.Conn) { io.Copy(c, c) }))
	return mux
}

// Serve runs the application. It ends at SIGTERM, after its open requests.
func Serve(version string) error {
	server := &http.Server{Addr: os.Getenv("HOST") + ":" + os.Getenv("PORT"), Handler: handler(version)}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	defer context.AfterFunc(ctx, func() { server.Shutdown(context.Background()) })()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
