package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// A supervisor (the predecessor) hands its environment over to a new process (the
// successor) on a connection to its control socket:
//
//  1. The successor sends POST /v1/handover.
//  2. The predecessor stops changing the environment, and sends its lock, its listeners
//     and a handoverOffer.
//  3. The successor prepares everything and sends true. If it does not, the predecessor
//     continues as before.
//  4. The predecessor stops accepting connections and sends true. The successor starts
//     accepting them; those that arrive in between wait in the listener's queue.
//
// No instance is restarted and no connection is closed. The predecessor remains the
// parent of its instances, writes their logs, and sends instanceReports until the
// successor has stopped them all and its own connections have ended (relay.go). When
// either process sees the connection close, it kills those instances, so they still die
// with their supervisor.
//
// Different releases speak this protocol to each other, so only add to it.

// handoverState is what a supervisor needs to hand over. Only supervisors of local
// processes have one.
type handoverState struct {
	build     buildID
	requests  chan *net.UnixConn // from successors
	gate      sync.RWMutex       // shared by control requests that change something; exclusive during a handover
	forwarder atomic.Pointer[httputil.ReverseProxy]
}

// ownership is what makes a process the supervisor of a directory.
type ownership struct {
	lock    *os.File
	control net.Listener
}

const (
	// offerTimeout is how long a successor may take to accept an offer. Instances are not
	// restarted meanwhile.
	offerTimeout = 30 * time.Second
	// gateTimeout is how long a handover waits for other control requests to finish.
	gateTimeout = 5 * time.Second
	// reportInterval is how often a predecessor checks its instances for changes.
	reportInterval = 50 * time.Millisecond
)

func (s *supervisor) enableHandover() {
	s.handover = &handoverState{build: ownBuildID(), requests: make(chan *net.UnixConn, 1)}
}

// successors returns the connections of processes that request a handover.
func (h *handoverState) successors() <-chan *net.UnixConn {
	if h == nil {
		return nil
	}
	return h.requests
}

// wrap adds the handover to the control API. After a handover, it forwards the requests
// on connections that are still open to the successor.
func (h *handoverState) wrap(api http.Handler) http.Handler {
	if h == nil {
		return api
	}
	mux := http.NewServeMux()
	mux.Handle("/", api)
	mux.HandleFunc("GET /v1/build", func(w http.ResponseWriter, _ *http.Request) { writeResponse(w, h.build, nil) })
	mux.HandleFunc("POST /v1/handover", func(w http.ResponseWriter, _ *http.Request) {
		c, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			writeResponse(w, nil, err)
			return
		}
		select {
		case h.requests <- c.(*net.UnixConn):
		default:
			c.Close()
		}
	})
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method != http.MethodGet {
			h.gate.RLock()
			defer h.gate.RUnlock()
		}
		if forwarder := h.forwarder.Load(); forwarder != nil {
			w.Header().Set("Connection", "close")
			forwarder.ServeHTTP(w, req)
			return
		}
		mux.ServeHTTP(w, req)
	})
}

// handOver offers the environment to the successor on c. If it returns nil, s no longer
// supervises anything and must call serveAsPredecessor. Otherwise nothing has changed.
func (s *supervisor) handOver(ctx context.Context, c *net.UnixConn, own ownership) (instances []*handedInstance, err error) {
	c.SetDeadline(time.Now().Add(offerTimeout))
	defer context.AfterFunc(ctx, func() { c.SetDeadline(time.Now()) })()
	unlock, err := s.lockEnvironment(ctx)
	if err != nil {
		if sendFiles(c) == nil {
			json.NewEncoder(c).Encode(handoverOffer{Error: err.Error()})
		}
		return nil, err
	}
	defer unlock()
	groups := s.allGroups()
	for _, g := range groups {
		g.pauseMonitors()
	}
	offer, instances := s.newOffer()
	ports := s.router.portServers()
	files := []syscall.Conn{own.lock, own.control.(syscall.Conn)}
	for _, p := range ports {
		files = append(files, p.listener.(syscall.Conn))
	}
	if err := exchangeOffer(c, files, offer); err != nil {
		for _, g := range groups {
			g.resumeMonitors()
		}
		return nil, err
	}
	control := own.control.(*net.UnixListener)
	socket := control.Addr().String()
	s.handover.forwarder.Store(&httputil.ReverseProxy{
		Rewrite:  func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", "supervisor" },
		ErrorLog: slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		Transport: &http.Transport{DisableKeepAlives: true, DialContext: dialer(func(ctx context.Context) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		})}})
	control.SetUnlinkOnClose(false)
	control.Close()
	for _, p := range ports {
		p.startRelay(s.log)
	}
	own.lock.Close() // the successor's copy keeps it locked
	c.SetDeadline(time.Time{})
	json.NewEncoder(c).Encode(true) // serveAsPredecessor notices if the successor is gone
	return instances, nil
}

// lockEnvironment keeps control requests and deployments from changing the environment
// until unlock is called. It fails if one of them is in progress.
func (s *supervisor) lockEnvironment(ctx context.Context) (unlock func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, gateTimeout)
	defer cancel()
	errBusy := errors.New("it is busy with another task")
	for !s.handover.gate.TryLock() {
		if !repeat.Pause(ctx, time.Millisecond) {
			return nil, errBusy
		}
	}
	s.mu.Lock()
	busy := s.closed || s.restoring || len(s.state.Pending) > 0
	s.mu.Unlock()
	if !busy {
		select {
		case <-s.turn: // a finished deployment holds it while it cleans up
			return func() {
				s.turn <- struct{}{}
				s.handover.gate.Unlock()
			}, nil
		case <-ctx.Done():
		}
	}
	s.handover.gate.Unlock()
	return nil, errBusy
}

// exchangeOffer sends an offer, and waits until the successor accepts it.
func exchangeOffer(c *net.UnixConn, files []syscall.Conn, offer handoverOffer) error {
	if err := sendFiles(c, files...); err != nil {
		return err
	}
	if err := json.NewEncoder(c).Encode(offer); err != nil {
		return err
	}
	var accepted bool
	if err := json.NewDecoder(c).Decode(&accepted); err != nil || !accepted {
		return fmt.Errorf("the new supervisor did not accept the environment: %v", err)
	}
	return nil
}

// serveAsPredecessor reports on the instances that s has handed over, and returns when
// they and its connections have ended, the successor has exited, or ctx is done.
func (s *supervisor) serveAsPredecessor(ctx context.Context, successor *net.UnixConn, instances []*handedInstance, api *http.Server) {
	defer successor.Close()
	linked, unlink := context.WithCancel(context.Background())
	go func() {
		defer unlink()
		io.Copy(io.Discard, successor)
	}()
	out := json.NewEncoder(successor)
	for ctx.Err() == nil && linked.Err() == nil {
		running := s.reportInstances(out, instances)
		if !running && !s.router.hasConnections() && s.predecessor.hasExited() {
			break
		}
		repeat.Pause(linked, reportInterval)
	}
	var all sync.WaitGroup
	for _, in := range instances {
		if linked.Err() != nil && !hasExited(in.process) {
			signalGroup(in.process.PID(), true)
		}
		all.Go(in.process.Stop)
	}
	short, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	for _, port := range s.router.ports() {
		all.Go(func() { s.router.closePort(short, port) })
	}
	all.Wait()
	s.reportInstances(out, instances)
	s.predecessor.disconnect()
	defer context.AfterFunc(ctx, unlink)()
	api.Shutdown(linked) // a worker may be following a deployment through it
	api.Close()
}

// reportInstances sends a report for each instance that has changed, and returns whether
// any is still running.
func (s *supervisor) reportInstances(out *json.Encoder, instances []*handedInstance) (running bool) {
	for _, in := range instances {
		now := in.report(s.router)
		if now != in.reported {
			out.Encode(now) // the reader of the connection notices if it is broken
			in.reported = now
		}
		running = running || !now.Exited
	}
	return running
}
