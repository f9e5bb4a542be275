package local

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// client talks to the supervisor of a directory.
type client struct{ http *http.Client }

// errNoSupervisor means that no supervisor responds.
var errNoSupervisor = errors.New("no supervisor is running")

// connect connects to the supervisor of dir, which must be a canonical path.
func connect(ctx context.Context, dir string) (*client, State, error) {
	a, err := addressOf(dir)
	if err != nil {
		return nil, State{}, err
	}
	c := &client{&http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", a.Socket)
		}}}}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var st State
	if err := c.call(ctx, http.MethodGet, "/v1/status", nil, &st); err != nil || st.Dir != dir {
		c.close()
		return nil, State{}, errNoSupervisor
	}
	return c, st, nil
}

func addressOf(dir string) (a address, err error) {
	text, err := os.ReadFile(filepath.Join(dir, addressFile))
	if err != nil || json.Unmarshal(text, &a) != nil {
		return a, errNoSupervisor
	}
	return a, nil
}

func (c *client) close() { c.http.CloseIdleConnections() }

// statusError is a response with a status other than 200.
type statusError struct {
	status int
	text   string
}

func (r *statusError) Error() string { return "supervisor: " + r.text }

func (c *client) do(ctx context.Context, method, path string, body any) (*http.Response, error) {
	var in io.Reader
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return nil, err
		}
		in = bytes.NewReader(text)
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://supervisor"+path, in)
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(req)
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		err = wrapped.Err // the URL is a placeholder, so omit it
	}
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
		return nil, &statusError{resp.StatusCode, strings.TrimSpace(string(text))}
	}
	return resp, nil
}

func (c *client) call(ctx context.Context, method, path string, body, result any) error {
	resp, err := c.do(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if result == nil {
		_, err = io.Copy(io.Discard, resp.Body)
		return err
	}
	return json.NewDecoder(resp.Body).Decode(result)
}

func (c *client) submit(ctx context.Context, r deploy.Request) (*events.Result, error) {
	var v submitResponse
	err := c.call(ctx, http.MethodPost, "/v1/deployments", r, &v)
	return v.Refused, err
}

func (c *client) hasAttempt(ctx context.Context, attempt string) (bool, error) {
	err := c.call(ctx, http.MethodGet, "/v1/deployments?attempt="+url.QueryEscape(attempt), nil, nil)
	if r, ok := errors.AsType[*statusError](err); ok && r.status == http.StatusNotFound {
		return false, nil
	}
	return err == nil, err
}

// follow relays all of an attempt's messages to the reporter, and returns its result.
func (c *client) follow(ctx context.Context, attempt string, to deploy.Reporter) (*events.Result, error) {
	resp, err := c.do(ctx, http.MethodGet, "/v1/deployments/follow?attempt="+url.QueryEscape(attempt), nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	for in := json.NewDecoder(resp.Body); ; {
		var m message
		if err := in.Decode(&m); err != nil {
			return nil, err
		}
		if m.Result != nil {
			return m.Result, nil
		}
		relayMessage(m, to)
	}
}

func relayMessage(m message, to deploy.Reporter) {
	switch m.Kind {
	case "progress":
		to.Progress(m.Text)
		to.Note(m.Text)
	case "note":
		to.Note(m.Text)
	case "output":
		to.Output(m.Text)
	}
}

// startTimeout is how long a new supervisor may take to respond on a busy machine. One
// that cannot start exits immediately, which is reported sooner.
const startTimeout = time.Minute

// ensureSupervisor connects to the supervisor of dir, and starts one if there is none
// by running command with "--dir" and dir appended.
func ensureSupervisor(ctx context.Context, dir string, command []string) (*client, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	var exited chan error
	for {
		if c, _, err := connect(ctx, dir); err == nil {
			return c, nil
		}
		if exited == nil && ctx.Err() == nil {
			var err error
			if exited, err = startSupervisor(dir, command); err != nil {
				return nil, fmt.Errorf("cannot start the supervisor for %s: %w", dir, err)
			}
		}
		select {
		case err := <-exited:
			if code, ok := errors.AsType[*exec.ExitError](err); !ok || code.ExitCode() != exitLocked {
				return nil, fmt.Errorf("the supervisor for %s exited immediately (%v): %s", dir, err, lastLines(tail(filepath.Join(dir, logFile), 4<<10), 3))
			}
			exited = nil // another supervisor is starting or exiting
			repeat.Pause(ctx, 100*time.Millisecond)
		case <-ctx.Done():
			return nil, fmt.Errorf("the supervisor for %s is not responding; see %s: %w", dir, filepath.Join(dir, logFile), context.Cause(ctx))
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// startSupervisor starts a supervisor that outlives this process. The channel receives
// its exit status if it exits first.
func startSupervisor(dir string, command []string) (chan error, error) {
	path := filepath.Join(dir, logFile)
	mode := os.O_CREATE | os.O_WRONLY | os.O_APPEND
	if info, err := os.Stat(path); err == nil && info.Size() > outputCap {
		os.Rename(path, path+".1")
	}
	out, err := os.OpenFile(path, mode, 0o600)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd := exec.Command(command[0], append(command[1:len(command):len(command)], "--dir", dir)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, out, out
	detach(cmd)
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	return exited, nil
}

// Status returns the live release and the current activity of the environment in dir.
// It does not start a supervisor.
func Status(dir string) (State, error) {
	dir, err := canonicalDir(dir)
	if err != nil {
		return State{}, err
	}
	if c, st, err := connect(context.Background(), dir); err == nil {
		c.close()
		return st, nil
	}
	st, err := loadState(dir)
	return publicState(dir, st), err
}

// Down stops everything in the environment in dir, including its supervisor, and
// returns when no process is left. Nothing is live afterward, but the fence and the
// results of attempts are kept. A supervisor that has not complied when ctx is done, or
// after a minute, is killed.
func Down(ctx context.Context, dir string) error {
	dir, err := canonicalDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var lost error
	supervisor := 0
	if c, st, err := connect(ctx, dir); err == nil {
		supervisor = st.Supervisor
		lost = c.call(ctx, http.MethodPost, "/v1/down", nil, nil)
		c.close()
		if lost != nil {
			if p, err := os.FindProcess(supervisor); err == nil {
				p.Kill()
			}
		}
	}
	lock, err := takeLock(dir)
	if err != nil {
		return fmt.Errorf("environment in %s: %w", dir, errors.Join(err, lost))
	}
	defer lock.Close()
	for supervisor != 0 && !processExited(supervisor) && ctx.Err() == nil { // the lock is released shortly before the process exits
		repeat.Pause(ctx, time.Millisecond)
	}
	killOrphans(dir)
	os.RemoveAll(secretsDir(dir))
	return clearLiveRelease(dir)
}

// takeLock takes the lock, waiting for an exiting supervisor to release it.
func takeLock(dir string) (*os.File, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	for {
		lock, err := flock(filepath.Join(dir, lockFile))
		if !errors.Is(err, errLocked) || ctx.Err() != nil {
			return lock, err
		}
		repeat.Pause(ctx, 10*time.Millisecond)
	}
}

// clearLiveRelease records in the state that nothing is live. The caller holds the
// lock.
func clearLiveRelease(dir string) error {
	st, err := loadState(dir)
	if err != nil || st.Live == nil {
		return err
	}
	st.Live = nil
	return st.save(dir)
}

// canonicalDir returns the absolute path of an existing directory, with symlinks
// resolved.
func canonicalDir(dir string) (string, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return "", err
	}
	return filepath.Abs(dir)
}

// dialer adapts dial for use as an http.Transport's DialContext.
func dialer(dial func(context.Context) (net.Conn, error)) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }
}
