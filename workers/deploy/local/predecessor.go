package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/penstock-cd/penstock/workers/internal/files"
)

// predecessor is a supervisor's connection to the one that it took over from; see
// handover.go. A nil predecessor has exited.
type predecessor struct {
	s         *supervisor
	conn      *net.UnixConn
	instances map[string]*inheritedInstance // by name, until they exit
	exited    chan struct{}
}

// inheritedInstance is an instance whose parent is the predecessor.
type inheritedInstance struct {
	process  *process
	backend  *backend // nil if it had no traffic
	output   *output
	inFlight int // the predecessor's part of backend.inFlight
}

// requestHandover takes the environment over from the running supervisor. If it fails,
// that supervisor continues.
func (s *supervisor) requestHandover(ctx context.Context) (own ownership, err error) {
	a, err := addressOf(s.dir)
	if err != nil {
		return own, err
	}
	c, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: a.Socket, Net: "unix"})
	if err != nil {
		return own, err
	}
	defer func() {
		if err != nil {
			c.Close()
		}
	}()
	disarm := context.AfterFunc(ctx, func() { c.Close() })
	defer disarm()
	if _, err := io.WriteString(c, "POST /v1/handover HTTP/1.1\r\nHost: supervisor\r\n\r\n"); err != nil {
		return own, err
	}
	received, err := receiveFiles(c, filepath.Join(s.dir, lockFile))
	if err != nil {
		return own, fmt.Errorf("cannot receive its listeners: %w", err)
	}
	in := json.NewDecoder(c)
	var offer handoverOffer
	switch err := in.Decode(&offer); {
	case err != nil:
		return own, fmt.Errorf("cannot read its state: %w", err)
	case offer.Error != "":
		return own, errors.New(offer.Error)
	case len(received) < 2:
		return own, errors.New("it did not send its lock and control socket")
	}
	listeners, err := fileListeners(received[1:])
	if err != nil {
		return own, err
	}
	if s.state, err = loadState(s.dir); err != nil {
		return own, err
	}
	from := &predecessor{s: s, conn: c, instances: map[string]*inheritedInstance{}, exited: make(chan struct{})}
	s.applyOffer(offer, from)
	if !disarm() { // once it has accepted, closing the connection would kill the instances
		return own, context.Cause(ctx)
	}
	var committed bool
	if err := errors.Join(json.NewEncoder(c).Encode(true), in.Decode(&committed)); err != nil || !committed {
		return own, fmt.Errorf("it did not complete the handover: %v", err)
	}
	s.router.serveInherited(listeners[1:])
	s.predecessor = from
	go from.follow(in)
	for _, g := range s.allGroups() {
		g.resumeMonitors()
	}
	listeners[0].(*net.UnixListener).SetUnlinkOnClose(true)
	if err := files.Write(filepath.Join(s.dir, addressFile), address{os.Getpid(), a.Socket}); err != nil {
		s.log.Warn("cannot record the supervisor's PID", "error", err) // the socket is unchanged
	}
	s.log.Info("took over", "previous", a.PID)
	return ownership{received[0], listeners[0]}, nil
}

// fileListeners converts files to listeners, and closes the files.
func fileListeners(sockets []*os.File) (list []net.Listener, err error) {
	for _, f := range sockets {
		l, err := net.FileListener(f)
		f.Close()
		if err != nil {
			return nil, fmt.Errorf("cannot use its listener: %w", err)
		}
		list = append(list, l)
	}
	return list, nil
}

// follow applies the predecessor's reports until it exits. Instances that are left then
// are killed, and their monitors restart them.
func (p *predecessor) follow(in *json.Decoder) {
	defer close(p.exited)
	defer p.conn.Close()
	for {
		var r instanceReport
		if in.Decode(&r) != nil {
			break
		}
		p.apply(r)
	}
	for name, left := range p.instances {
		signalGroup(left.process.pid, true)
		for until := time.Now().Add(left.process.stopTimeout); !processExited(left.process.pid) && time.Now().Before(until); {
			time.Sleep(time.Millisecond)
		}
		os.RemoveAll(left.process.work)
		os.RemoveAll(filepath.Join(p.s.host.Secrets().Dir, name))
		p.apply(instanceReport{Name: name, Exited: true, Exit: "killed with the previous supervisor"})
	}
}

// apply updates an instance from a report. The requests that the predecessor has in
// flight count as this supervisor's own, so that a drain waits for them.
func (p *predecessor) apply(r instanceReport) {
	in := p.instances[r.Name]
	if in == nil {
		return
	}
	if r.Exited || in.backend == nil {
		r.InFlight = 0
	}
	if r.InFlight != in.inFlight {
		p.s.router.addInFlight(in.backend, r.InFlight-in.inFlight)
		in.inFlight = r.InFlight
	}
	in.output.mu.Lock()
	defer in.output.mu.Unlock()
	if r.OutputBytes > in.output.total {
		in.output.addCheckpoint(time.Now())
		in.output.total = r.OutputBytes
	}
	if r.Exited {
		in.output.ended, in.process.exit = time.Now(), r.Exit
		close(in.process.done)
		delete(p.instances, r.Name)
	}
}

// addInFlight changes the number of requests in flight at b by n.
func (r *router) addInFlight(b *backend, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.inFlight += n
	close(r.idle)
	r.idle = make(chan struct{})
}

func (p *predecessor) hasExited() bool {
	if p == nil {
		return true
	}
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// disconnect makes the predecessor exit, and waits a short time for that.
func (p *predecessor) disconnect() {
	if p == nil {
		return
	}
	p.conn.CloseWrite()
	select {
	case <-p.exited:
	case <-time.After(5 * time.Second):
	}
}
