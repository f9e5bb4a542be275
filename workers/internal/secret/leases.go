package secret

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Context keys that control how dynamic secrets are read.
type (
	leasesKey      struct{}
	applicationKey struct{}
	readsKey       struct{}
)

// ForApplication returns a context in which dynamic secrets are rejected, because the
// values go to an application that runs longer than their leases are renewed.
func ForApplication(ctx context.Context) context.Context {
	return context.WithValue(ctx, applicationKey{}, true)
}

// pathRead is the result of reading a Vault path.
type pathRead struct {
	response vaultResponse
	err      error
}

// Together returns a context in which each Vault path is read once, so that all fields
// come from the same account or version. It must not be used concurrently.
func Together(ctx context.Context) context.Context {
	if ctx.Value(readsKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, readsKey{}, map[string]pathRead{})
}

// readOnce is like readPath, but reuses an earlier result in a context from Together.
func readOnce(ctx context.Context, path string) (vaultResponse, error) {
	reads, _ := ctx.Value(readsKey{}).(map[string]pathRead)
	read, ok := reads[path]
	if !ok {
		read.response, read.err = readPath(ctx, path)
	}
	if reads != nil {
		reads[path] = read
	}
	if e, ok := errors.AsType[*events.TaskError](read.err); ok {
		return read.response, new(*e) // callers add the reference to the message
	}
	return read.response, read.err
}

// Leases renews the leases of the dynamic secrets that one task reads. A nil *Leases
// renews nothing.
type Leases struct {
	ctx      context.Context
	cancel   context.CancelFunc
	log      io.Writer
	renewals sync.WaitGroup

	mu     sync.Mutex
	byPath map[string]*lease
}

type lease struct {
	expiry
	response vaultResponse
	token    *vaultToken
}

// NewLeases returns Leases that report to log, which must be safe for concurrent use.
func NewLeases(log io.Writer) *Leases {
	l := &Leases{log: log}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// Attach returns a context in which l holds the leases of the secrets that are read.
func (l *Leases) Attach(ctx context.Context) context.Context {
	if l == nil {
		return ctx
	}
	return context.WithValue(ctx, leasesKey{}, l)
}

// Close stops renewing. The leases are left to expire, because the task may have
// started work that still uses them.
func (l *Leases) Close() {
	l.mu.Lock()
	l.cancel()
	l.mu.Unlock()
	l.renewals.Wait()
}

// find returns the dynamic secret at path if its lease is still valid.
func (l *Leases) find(path string) (vaultResponse, bool) {
	if l == nil {
		return vaultResponse{}, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if held := l.byPath[path]; held != nil && !held.expired() && !held.token.expired() {
		return held.response, true
	}
	return vaultResponse{}, false
}

// hold starts renewing a lease, and reports in the log when it cannot be extended.
func (l *Leases) hold(path string, response vaultResponse, token *vaultToken) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return
	}
	held := &lease{response: response, token: token}
	held.extend(response.leaseDuration())
	if l.byPath == nil {
		l.byPath = map[string]*lease{}
	}
	l.byPath[path] = held
	fmt.Fprintf(l.log, "vault:%s is a dynamic secret with a lease of %s, which is not renewed after this task; do not pass it to anything that runs longer\n", path, response.leaseDuration())
	warn := func(e *expiry, why any) {
		fmt.Fprintf(l.log, "warning: vault:%s expires in at most %s: %v\n", path, max(time.Until(*e.at.Load()), 0).Round(time.Second), why)
	}
	l.renewals.Go(func() {
		if err := held.renew(l.ctx); err != nil {
			warn(&held.expiry, err)
		}
	})
	l.renewals.Go(func() {
		select {
		case <-token.final:
			warn(&token.expiry, "Vault revokes it with the worker's token, which is no longer renewed")
		case <-l.ctx.Done():
		}
	})
}

// renew extends the lease until ctx is done, or returns why it cannot.
func (l *lease) renew(ctx context.Context) error {
	if !l.response.Renewable {
		return errNotRenewable
	}
	return l.keepRenewed(ctx, func() (time.Duration, error) {
		renewed, err := l.token.client.Sys().RenewWithContext(ctx, l.response.LeaseID, l.response.LeaseSeconds)
		if renewed == nil {
			return 0, err
		}
		return time.Duration(renewed.LeaseDuration) * time.Second, err
	})
}
